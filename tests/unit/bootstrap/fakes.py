"""A node that joins, and the reply of a member to RAFT.STATUS."""

from types import SimpleNamespace

from respraft.peer.callers import Callers


def row(node_id, peer, *, voter=True):
    fields = {b"id": node_id, b"peer": peer.encode(), b"client": b"", b"voter": voter, b"connected": 0}
    return flat({**fields, b"becoming": None if voter else b"voter"})


def status(members):
    cluster = {b"node_id": 1, b"cluster_id": b"test", b"state": b"up", b"leader_id": 1, b"next_node_id": 5}
    belonging = {b"origin": b"0", b"life": b"0", b"lone_founder": 0, b"members_committed": 1}
    return flat({**cluster, **belonging, b"members": members})


def flat(fields):
    return [each for pair in fields.items() for each in pair]


class FakeNode:
    """Has what is the same for all joining nodes. It is also their replica."""

    certificates = secret = None
    applied_index = 0
    identity = SimpleNamespace(nonce=7)
    membership = SimpleNamespace(newest=None, can_form=True)

    def __init__(self, **identity):
        self.replica, self.callers = self, Callers(float)
        self.log_store = SimpleNamespace(identity=lambda: SimpleNamespace(**identity), state_number=lambda: 1)
