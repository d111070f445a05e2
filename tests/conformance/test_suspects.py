"""An exhaustive model of the rules for a suspect entry (`respraft/replica/bad_entries/suspects.py`).

One entry is committed. Two members may finish it or die in it, in each replay anew. They may lose their
process or power at any step. One of them may be removed, and a third node may join. Raft is a given: the
log behind the entry only grows, and each node knows a prefix of it. A promise that was sent may arrive at any
later time. The claim: an entry whose result some node has shown is never dropped, in either order.
"""

from typing import NamedTuple

import pytest

LEAVING, JOINING = 1, 2


class Node(NamedTuple):
    known: int = 0  # How much of the log it has.
    counts_as_shown: bool = False
    mark: str = ""  # On disk: "suspect" or "promised".


class World(NamedTuple):
    nodes: tuple = (Node(),) * 3
    log: tuple = ()
    promises: frozenset = frozenset()
    is_shown: bool = False


def node_steps(world, number, mistake):
    node = world.nodes[number]
    log = world.log[: node.known]

    def step(changes=None, **own):
        nodes = (*world.nodes[:number], node._replace(**own), *world.nodes[number + 1 :])
        return world._replace(nodes=nodes, **(changes or {}))

    yield step(known=min(node.known + 1, len(world.log)))
    yield step(counts_as_shown=node.counts_as_shown and mistake != "no shown index")
    after_boot = node.counts_as_shown if node.mark else mistake != "the shown index survives the host"
    lost = node.mark == "promised" and mistake == "a promise is not synced"
    yield step(counts_as_shown=after_boot, mark="suspect" if lost else node.mark)

    is_member = number != JOINING or "add" in log or mistake == "a new node applies before it is a member"
    if not is_member:
        return
    if "drop" in log and (node.mark or mistake != "a replay does not look for rulings"):
        yield step(mark="")
        return
    if node.mark != "promised" or mistake == "a late worker ends the promise":
        yield step({"is_shown": True}, counts_as_shown=True, mark="")
    if not node.mark:
        yield step(mark="suspect")
    elif node.counts_as_shown:
        yield step(mark="promised")
    else:
        yield step({"promises": world.promises | {number}}, mark="promised")


def leader_steps(world, mistake):
    entries = [each for each in ("add", "remove") if each not in world.log]
    members = {0, LEAVING} | ({JOINING} if "add" in world.log else set())
    if mistake == "a removed member is not asked" and "remove" in world.log:
        members.remove(LEAVING)
    if mistake == "a new member is not asked":
        members.discard(JOINING)
    needed = len(members) // 2 + 1 if mistake == "a majority may drop" else len(members)
    if "drop" not in world.log:
        entries += ["keep", "drop"] if len(members & world.promises) >= needed else ["keep"]
    return [world._replace(log=(*world.log, entry)) for entry in entries]


def reachable(mistake=""):
    seen, worlds = {World()}, [World()]
    for world in worlds:
        yield world
        if "keep" in world.log:  # No other ruling follows.
            continue
        following = [each for number in range(3) for each in node_steps(world, number, mistake)]
        for each in following + leader_steps(world, mistake):
            if each not in seen:
                seen.add(each)
                worlds.append(each)


@pytest.mark.slow
def test_no_entry_is_both_shown_and_dropped():
    outcomes = {(world.is_shown, "drop" in world.log) for world in reachable()}
    assert outcomes == {(False, False), (True, False), (False, True)}


@pytest.mark.slow
@pytest.mark.parametrize(
    "mistake",
    [
        "a majority may drop",
        "no shown index",
        "the shown index survives the host",
        "a promise is not synced",
        "a late worker ends the promise",
        "a replay does not look for rulings",
        "a new node applies before it is a member",
        "a new member is not asked",
        "a removed member is not asked",
    ],
)
def test_each_rule_is_needed(mistake):
    assert any(world.is_shown and "drop" in world.log for world in reachable(mistake))
