"""A group talks only to groups whose release can run beside its own."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec import Raw, msgpack
from msgspec.structs import astuple, replace

from respraft.compat import FEATURE_LEVEL, TOO_OLD
from respraft.keyspace.shard_map import SLOTS, Card, GroupNode, ShardMap, SlotRange
from respraft.peer.codec import HANDSHAKE, encode_frame
from respraft.peer.handshake import ANONYMOUS, FOR_GROUP, NONCE_BYTES, Accepting, Dialing, Welcome
from respraft.peer.task_link import LinkLost
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.services.groups import Groups
from respraft.sharding.directory import VERSIONS
from respraft.sharding.ownership import Ownership
from tests.unit.peer.test_handshake import talk, welcome_all

OF_0_8_0 = astuple(replace(ANONYMOUS, level=1))[:15]
OF_0_7_0 = OF_0_8_0[:14]

CARDS = {n: Card(n, n, 1, 1, (GroupNode(1, f"host-{n}:1", f"host-{n}:2", ready=True),)) for n in (1, 2)}
MAP = ShardMap("name", (SlotRange(0, SLOTS - 1, 1),), CARDS, group=1)


def as_acceptor_sees(fields):
    nonce = bytes(NONCE_BYTES)
    dialer = Dialing(own=fields, to=0, check=welcome_all, nonce=nonce, secret=None, purpose=FOR_GROUP)
    acceptor = Accepting(introduce=lambda: ANONYMOUS, check=welcome_all, nonce=nonce, secret=None)
    talk(dialer, acceptor)
    return acceptor.peer


def as_dialer_sees(fields):
    nonce = bytes(NONCE_BYTES)
    dialer = Dialing(own=ANONYMOUS, to=0, check=welcome_all, nonce=nonce, secret=None, purpose=FOR_GROUP)
    acceptor = Accepting(introduce=lambda: ANONYMOUS, check=welcome_all, nonce=nonce, secret=None)
    dialer.feed(acceptor.feed(dialer.start()))
    dialer.feed(encode_frame(HANDSHAKE, msgpack.encode(Welcome(Raw(msgpack.encode(fields)), b""))))
    return dialer.peer


class Link:
    """Gets one message from a peer, and ends."""

    ended = False

    def __init__(self, peer, message):
        self.peer, self.written, self._messages = peer, [], [msgpack.encode(message)]

    def write(self, data):
        self.written.append(msgpack.decode(data))

    async def next(self, _seconds):
        if not self._messages:
            raise LinkLost
        return self._messages.pop()

    def end(self, _reason):
        self.ended = True


def groups_with(link, shard_map=MAP):
    async def dial_group(_address):
        return link

    node = SimpleNamespace(
        origin=lambda: 1,
        network=SimpleNamespace(dial_group=dial_group),
        replica=SimpleNamespace(has_session=True),
    )
    slots = shard_map and SimpleNamespace(map=shard_map, group=shard_map.group)
    return Groups(node, None, None, ownership=Ownership(needs_map=False), slots=lambda: slots, status=None)


@pytest.mark.parametrize("sees", [as_acceptor_sees, as_dialer_sees])
def test_a_handshake_tells_the_release_before_from_older_ones(sees):
    assert [sees(each).level for each in (OF_0_7_0, OF_0_8_0, astuple(ANONYMOUS))] == [1, 8, FEATURE_LEVEL]


def test_a_group_of_the_release_before_is_asked_and_answered():
    link = Link(as_dialer_sees(OF_0_8_0), [])
    assert asyncio.run(groups_with(link).call(2, VERSIONS)) is OK
    link = Link(as_acceptor_sees(OF_0_8_0), ["", 1, [], 1])
    asyncio.run(groups_with(link)._serve(link))
    assert link.written == [[None, "", ""]]


def test_an_older_group_gets_no_request():
    link = Link(as_dialer_sees(OF_0_7_0), [])
    with pytest.raises(ReplyError) as refusal:
        asyncio.run(groups_with(link).call(2, VERSIONS))
    assert refusal.value.text == f"host-2:2 runs {TOO_OLD}"
    assert link.ended and not link.written


def test_an_older_group_is_told_the_remedy():
    link = Link(as_acceptor_sees(OF_0_7_0), ["name", 1, VERSIONS, 0, 2, 2])
    asyncio.run(groups_with(link)._serve(link))
    assert link.written == [[None, "NOANSWER", f"the group that asks runs {TOO_OLD}"]]


def test_the_request_of_an_older_group_still_stops_an_emptied_node():
    link = Link(as_acceptor_sees(OF_0_7_0), ["name", 1, VERSIONS, 0, 2, 2])
    groups = groups_with(link, shard_map=None)
    groups._spawn = lambda work: work.close()
    asyncio.run(groups._serve(link))
    assert groups.ownership.is_claimed
