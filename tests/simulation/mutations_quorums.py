"""Deliberate errors in changes of the members. See `mutations.py`."""

from functools import partial
from typing import Final

from respraft.raft import membership
from respraft.replica.membership import bootstrap, conf_change
from respraft.replica.membership.addresses import PeerAddresses
from respraft.replica.membership.membership import Membership
from respraft.replica.replica import Replica
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import _edit
from tests.simulation.quorums.run import QuorumSimulation

_mutation: Final = partial(Mutation, kind=QuorumSimulation, shows="a quorum elects nobody")

REFUSES_A_MEMBER: Final = _mutation(
    "an uncommitted entry proves a data directory wrong",
    200,
    _edit(bootstrap.check_peer, "if committed.member(node_id) is not None:", "if True:"),
)
HIDES_AN_ADDRESS: Final = _mutation(
    "an uncommitted entry hides the address of a member",
    200,
    _edit(
        PeerAddresses._choices_of,
        "(not choices or told.configured_at > history.committed_index)",
        "told.configured_at > history.index",
    ),
)
ROLES: Final = {"nodes": 3, "roles": 20.0, "changes": 0.2, "wipes": 0.0, "loss": 0.0}

QUORUM_MUTATIONS: Final = (
    Mutation(
        "a replacement gets the role that it asks for",
        30,
        _edit(conf_change.wanted_members, "voter=any(votes)", "voter=member.voter"),
        ROLES,
        shows="gains a vote unasked",
    ),
    Mutation(
        "a demotion may leave no quorum",
        200,
        lambda: [(membership, name, lambda *_: None) for name in ("_check_quorum", "_check_demotion")],
        ROLES | {"wipes": 2.0},
    ),
    REFUSES_A_MEMBER,
    HIDES_AN_ADDRESS,
    _mutation(
        "an uncommitted entry silences a candidate",
        200,
        _edit(Membership.heeds, "known[0].member(sender)", "known[-1].member(sender)"),
    ),
    _mutation(
        "a node dials only the likeliest address",
        400,
        _edit(PeerAddresses.tick, "len(choices) == 1", "True"),
    ),
    _mutation(
        "the session of a replaced entry proves an older copy",
        400,
        _edit(Replica._directory, "member.incarnation if member is not None else 0", "0"),
        shows="is an older copy",
    ),
)
