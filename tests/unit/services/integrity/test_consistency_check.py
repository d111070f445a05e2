"""Digests of states, and what they show."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future

import pytest

from respraft.node.startup import KEY_OF_FORMAT
from respraft.raft.message import NOBODY
from respraft.services.integrity.consistency_check import (
    ROWS_AT_ONCE,
    UNREADABLE,
    Digests,
    Finding,
    judge,
    successor,
)
from respraft.storage.interface import StorageFailed

Rows = list[tuple[bytes, bytes]]


@pytest.mark.parametrize(
    ("digests", "verdict"),
    [
        ({1: b"a", 2: b"a", 3: b"a"}, Finding(complete=True)),
        ({1: b"a", 2: b"b", 3: b"a"}, Finding((2,), complete=True)),
        ({1: b"a", 2: b"b", 3: b"c"}, Finding(undecided=True, complete=True)),
        ({1: b"a", 2: b"b"}, Finding()),  # Node 3 may decide.
        ({1: b"a", 3: b"a"}, Finding()),
        ({1: b"a", 3: b"a", 4: b"b"}, Finding((4,))),  # A learner has no vote, but may be wrong.
        ({}, Finding()),
        # Nodes that cannot read their rows have no state in common.
        ({1: UNREADABLE, 2: b"a", 3: b"a"}, Finding((1,), complete=True)),
        ({1: UNREADABLE, 2: UNREADABLE, 3: b"a"}, Finding(undecided=True, complete=True)),
        ({1: UNREADABLE, 2: UNREADABLE, 3: UNREADABLE}, Finding(undecided=True, complete=True)),
    ],
)
def test_a_node_is_wrong_if_a_majority_of_the_voters_has_another_digest(
    digests: dict[int, bytes], verdict: Finding
) -> None:
    assert judge(digests, (1, 2, 3)) == verdict


def test_two_voters_that_differ_are_not_judged() -> None:
    assert judge({1: b"a", 2: b"b"}, (1, 2)) == Finding(undecided=True, complete=True)
    assert judge({1: b"a", 2: b"b"}, (1, 2, 3), last=True) == Finding(undecided=True, complete=True)


@pytest.mark.parametrize("wrong", [{1}, {1, 2}, {4, 5}, {1, 3}])
def test_nodes_with_wrong_states_do_not_transfer_leadership_to_each_other_forever(wrong: set[int]) -> None:
    voters = (1, 2, 3, 4, 5)
    failed = dict.fromkeys(voters, 0)
    leader = min(wrong)
    for _ in range(2 * len(voters)):
        if leader not in wrong:
            return
        to = successor(leader, voters, failed[leader])
        failed[leader] += 1
        # The worst case: the best voter has a wrong state, too.
        leader = to if to != NOBODY else min((wrong - {leader}) or {3})
    pytest.fail("no node with a right state leads")


def test_a_leader_without_other_voters_has_no_successor() -> None:
    assert successor(1, (1,), 3) == NOBODY


def digest_of(rows: Iterator[tuple[bytes, bytes]]) -> bytes:
    async def compute() -> bytes:
        done: asyncio.Future[tuple[int, bytes, bytes]] = asyncio.get_running_loop().create_future()
        digests = Digests(asyncio.get_running_loop(), lambda *result: done.set_result(result), pause=0)
        future: Future[Iterator[tuple[bytes, bytes]]] = Future()
        digests.begin(7, future)
        future.set_result(rows)
        index, digest, following = await done
        assert (index, digests.pending, following) == (7, 0, b"")
        digests.close()
        return digest

    return asyncio.run(compute())


def test_a_digest_covers_all_rows() -> None:
    rows: Rows = [(b"%04d" % number, b"x") for number in range(3 * ROWS_AT_ONCE)]
    digest = digest_of(iter(rows))
    assert digest == digest_of(iter(rows))
    for place in (0, ROWS_AT_ONCE, -1):
        changed = list(rows)
        changed[place] = (changed[place][0], b"y")
        assert digest_of(iter(changed)) != digest
        del changed[place]
        assert digest_of(iter(changed)) != digest


def test_the_format_of_a_state_is_not_compared() -> None:
    assert digest_of(iter([(b"a", b"1"), (KEY_OF_FORMAT, b"1")])) == digest_of(iter([(b"a", b"1")]))


def test_unreadable_rows_have_a_digest_of_their_own() -> None:
    def rows() -> Iterator[tuple[bytes, bytes]]:
        yield b"a", b"1"
        raise StorageFailed("a damaged block")

    assert digest_of(rows()) == UNREADABLE


def test_a_digest_ends_with_the_node() -> None:
    def endless() -> Iterator[tuple[bytes, bytes]]:
        while True:
            yield b"a", b"1"

    async def close() -> None:
        digests = Digests(asyncio.get_running_loop(), lambda *_: pytest.fail("it was closed"))
        future: Future[Iterator[tuple[bytes, bytes]]] = Future()
        future.set_result(endless())
        digests.begin(7, future)
        digests.close()
        await asyncio.sleep(0)

    asyncio.run(close())
