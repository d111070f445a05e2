"""Revisions rise, and stay exact as doubles: across upgrades, workers, wrong clocks and restores."""

import itertools
import time
from types import SimpleNamespace

import pytest

from respraft.backup.new_cluster import GAP_MIN, Founder, refound
from respraft.compat import FEATURE_LEVEL
from respraft.keyspace.revision_clock import ENTRIES_KEPT, EXACT_MAX, PLACE_BITS, RevisionClock
from respraft.keyspace.unix_time import UnixTime
from respraft.resp.replies import OK
from respraft.sharding.repair import _revision_bound
from respraft.storage.state_interface import END
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import TaskState
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.test_moves import move
from tests.unit.commands.test_shards import Group
from tests.unit.replica.cluster import WALL_MS, Cluster
from tests.unit.replica.test_gate import become, begin

YEAR_MS = 365 * 86_400_000


def formed(cluster):
    cluster.form()
    cluster.until(lambda: all(node.replica.status().level == FEATURE_LEVEL for node in cluster.live()))
    return cluster


def token(cluster):
    assert cluster.ask(1, "SET lock holder") == [OK]
    return cluster.nodes[1].effects[-1].revision


def keyspace_at(level):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def written(run):
    run("SET b holder")
    return run("RAFT.REVISION b")


def test_tokens_rise_across_restores_in_any_order_for_a_century(monkeypatch):
    cluster, backups, tokens = formed(Cluster(1, level=FEATURE_LEVEL)), [], []
    for _ in range(3):
        cluster.now_ms += YEAR_MS
        cluster.advance(100)
        tokens.append(token(cluster))
        cluster.nodes[1].machine.flush()
        backups.append(dict(cluster.nodes[1].state.iterate(b"", END)))
    monkeypatch.setattr(time, "time", lambda: (WALL_MS + cluster.now_ms) / 1000)
    for pause_ms, place in itertools.product((10, 20_000, 20 * YEAR_MS), (0, 2, 1, 1, 0)):
        now_ms, cluster = cluster.now_ms, Cluster(1, form=False, level=FEATURE_LEVEL)
        cluster.now_ms = now_ms + pause_ms
        node, [member] = cluster.nodes[1], cluster.members
        node.states[2] = MemoryStateStore()
        node.states[2].write(backups[place])
        refound(node.log, node.states[2], 2, Founder(member.id, member.peer, member.client))
        cluster.crash(1)
        cluster.boot(node)
        assert node.machine.revisions.last > tokens[-1], "an old position of RAFT.WATCH gets COMPACTED"
        tokens.append(token(formed(cluster)))
    assert tokens == sorted(set(tokens)) and tokens[-1] < EXACT_MAX


@pytest.mark.parametrize("index", [5, 1 << 32, 1 << 34])
def test_an_upgrade_keeps_stored_revisions_and_positions(index):
    keyspace = keyspace_at(4)
    keyspace._index = index - 1
    old = written(keyspace)
    position = keyspace.machine.revisions.newest(index)
    keyspace.machine.use_level(5)
    assert keyspace(f"RAFT.IF b {old} DEL b") == 1
    assert keyspace.machine.revisions.first_of(index) == old == index << PLACE_BITS
    keyspace.restart()
    new = written(keyspace)
    keyspace.now_ms += YEAR_MS
    assert position < new == pytest.approx(written(keyspace) - YEAR_MS * 1000, abs=11e6)


@pytest.mark.parametrize("error_ms", [-50 * YEAR_MS, 50 * YEAR_MS])
def test_repeated_steps_of_the_clocks_do_not_add_up(error_ms):
    keyspace, tokens = keyspace_at(5), []
    for offset_ms in (0, error_ms) * 10:
        keyspace.machine.set_wall_offset(offset_ms)
        tokens.append(written(keyspace))
        keyspace.restart()
    assert tokens == sorted(set(tokens))
    assert tokens[-1] // 1000 == keyspace.now_ms + max(error_ms, 0)


@pytest.mark.parametrize("levels", [(4, 5), (5, 4), (5, 5)])
@pytest.mark.parametrize("lead_ms", [0, 5, YEAR_MS])
def test_tokens_rise_across_moves_whatever_the_levels_and_clocks(levels, lead_ms):
    first, second = groups = Group(1), Group(2)
    for group, level in zip(groups, levels, strict=True):
        group.machine.use_level(level)
    first.index, first.time_ms = 1 << 32, first.time_ms + lead_ms
    before = written(first)
    move(first, second)
    between = written(second)
    move(second, first, 1)
    assert before < between < written(first) < EXACT_MAX


def test_the_provisional_revision_of_a_hash_is_never_a_real_one():
    keyspace = keyspace_at(5)
    keyspace.machine.revisions.raise_above(EXACT_MAX, keyspace.now_ms)  # So revisions are dense.
    keyspace("HSET h a 1 b 2 c 3")
    keyspace("HPEXPIRE h 1 FIELDS 1 a")
    keyspace("HPEXPIRE h 2 FIELDS 1 b")
    seen = []
    for _ in range(2):
        seen.append(keyspace.machine.ready_keys(keyspace.now_ms).revision_of(0, b"h"))
        keyspace.now_ms += 1
        seen.append(keyspace.machine.ready_keys(keyspace.now_ms).revision_of(0, b"h"))
        keyspace.pass_entry()
    assert seen == sorted(set(seen)) and seen[-1] < keyspace("RAFT.REVISION h")


def test_a_script_can_use_a_token():
    keyspace = keyspace_at(5)
    revision = written(keyspace)
    script = b"""local token = redis.call('RAFT.REVISION', 'b') redis.call('SET', 'copy', token)
        return {token, redis.call('GET', 'copy'), string.format('%d', token)}"""
    assert keyspace.apply([b"EVAL", script, b"0"]) == [revision, b"%d" % revision, b"%d" % revision]


def test_a_node_knows_the_revisions_of_a_long_write_and_of_the_entries_before_it():
    cluster = formed(Cluster(level=FEATURE_LEVEL))
    node, before = cluster.nodes[1], token(cluster)
    index = node.replica.applied_index
    begin(cluster, node)
    become(cluster, TaskState.DONE)
    revisions, long = node.machine.revisions, node.effects[-1].revision
    assert (revisions.first_of(index), revisions.first_of(node.answers["long"][0].index)) == (before, long)
    assert before < long < token(cluster)


def test_only_recent_entries_are_remembered():
    clock = RevisionClock(None, UnixTime())
    clock.follows_time = True
    firsts = {index: clock.for_writes(index, WALL_MS, 2) for index in range(1, 2 * ENTRIES_KEPT + 2)}
    kept = firsts[ENTRIES_KEPT + 1]
    assert [clock.first_of(ENTRIES_KEPT), clock.first_of(ENTRIES_KEPT + 1)] == [0, kept]
    assert clock.first_of(len(firsts) + 1) > clock.newest(len(firsts))
    assert clock.share_entry(kept, kept + 1) and not clock.share_entry(kept, firsts[ENTRIES_KEPT + 2])
    assert not clock.share_entry(firsts[1], firsts[2])


@pytest.mark.parametrize("level", [4, 5])
def test_a_repair_exceeds_the_tokens_of_a_lost_group_that_had_taken_higher_revisions(level):
    first, lost, restored = groups = Group(1), Group(2), Group(2)
    for group in groups:
        group.machine.use_level(level)
    first.index, first.time_ms = 1 << 32, first.time_ms + YEAR_MS
    move(first, lost)
    for group in groups:
        group.time_ms += 1_000_000
    lost.index += 1000
    restored.index += GAP_MIN
    highest, described = written(lost), []
    for group in (first, restored):
        group.machine.use_level(5)
        group("SET b 1")
        revisions = group.machine.revisions.for_repair(group.time_ms)
        about = SimpleNamespace(applied_index=group.index, is_replaced=group is restored, revisions=revisions)
        described.append(SimpleNamespace(about=about, map=group.machine.slots.map))
    assert highest < _revision_bound(described) < EXACT_MAX
