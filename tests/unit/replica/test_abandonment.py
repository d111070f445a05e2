"""A skipped entry abandons the history, up to an entry that no node can have applied before."""

import pytest
from msgspec.structs import replace

from respraft.backup.replay import Replay
from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.effects import ALL_EFFECTS, HISTORY_ABANDONED
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.revision_clock import LEAD_US_MAX
from respraft.replica.abandonment import Abandonment
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.bad_entries.suspects import apply_alone
from respraft.replica.payload import (
    ABANDON_PAYLOAD,
    EMPTY,
    KIND_BATCH,
    KIND_LONG,
    Body,
    is_skipped,
    kind_of,
    parse_commands,
)
from respraft.services.integrity.skipping import emptied
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import TaskState
from tests.unit.replica.bad_entries.test_suspects import Struck
from tests.unit.replica.cluster import WALL_MS, Cluster
from tests.unit.replica.test_gate import become, begin
from tests.unit.replica.test_revisions import formed, token


def lead_us(cluster):
    return token(cluster) - (WALL_MS + cluster.now_ms) * 1000


@pytest.mark.parametrize("level", [5, FEATURE_LEVEL])
def test_raft_skip_ends_the_feeds_and_from_level_6_raises_the_revisions(level):
    cluster = Struck(level)
    cluster.crash(3)
    cluster.end_in_entry(1, 2)
    cluster.hang(1, 2)
    cluster.advance(20_000)
    for node in cluster.live():
        node.machine.want_effects(ALL_EFFECTS | HISTORY_ABANDONED)
    cluster.leader().replica.suspects.ask("operator", Ruling.SKIP, cluster.now_ms)
    cluster.assert_all_have(None)
    assert all(node.effects[-1].kind == HISTORY_ABANDONED for node in cluster.live())
    assert (lead_us(cluster) > LEAD_US_MAX / 2) == (level >= 6)
    cluster.advance(LEAD_US_MAX // 1000)
    assert lead_us(cluster) < LEAD_US_MAX / 100, "a restore relies on revisions that follow the clock"
    assert len({node.machine.digest() for node in cluster.live()}) == 1


@pytest.mark.parametrize("kind", [KIND_BATCH, KIND_LONG])
def test_only_an_emptied_batch_has_the_mark_which_changes_no_command(kind):
    packed = Body([[b"SET", b"k", bytes(1000)]], (), 0).payload(1, 2, kind)
    marked, plain = emptied(packed), emptied(packed, is_marked=False)
    assert is_skipped(marked) and not any(map(is_skipped, [packed, plain, EMPTY.payload(1, 2)]))
    assert list(parse_commands(marked)[0]) == list(parse_commands(plain)[0])


def test_a_skipped_long_entry_abandons_the_history():
    cluster = formed(Cluster(1, level=FEATURE_LEVEL))
    begin(cluster, cluster.nodes[1])
    become(cluster, TaskState.DONE)
    abandoned, entries = token(cluster), list(cluster.nodes[1].core.log.iterate(1))
    skipped = [replace(each, payload=emptied(each.payload)) for each in entries if kind_of(each) == KIND_LONG]
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    replay = Replay(machine, lambda stamp: iter([entries[stamp.entry :]]), skipped)
    while replay.step(lambda _entry: True):
        pass
    assert Abandonment(machine, FEATURE_LEVEL).needs_entry
    last = replace(entries[-1], index=entries[-1].index + 1, payload=ABANDON_PAYLOAD)
    apply_alone(last, machine)
    assert machine.revisions.last > abandoned + LEAD_US_MAX / 2
