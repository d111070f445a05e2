"""The metrics, and the rules for their names, labels and help texts."""

import gc
from collections.abc import Iterator

import pytest
from prometheus_client.metrics_core import Metric
from prometheus_client.parser import text_string_to_metric_families

from respraft import __version__
from respraft.status import metrics

UNITS = ("_seconds", "_bytes")
BARE_NAMES = {  # Numbers of things, positions and yes-or-no values have no unit.
    "respraft_has_leader",
    "respraft_is_leader",
    "respraft_is_learner",
    "respraft_is_ready",
    "respraft_is_removed",
    "respraft_disk_stalled",
    "respraft_member_info",
    "respraft_members",
    "respraft_voters",
    "respraft_unloadable_items",
    "respraft_bad_entry",
    "respraft_finding",
    "respraft_failed_indexes",
    "respraft_host_problem",
    "respraft_membership_changing",
    "respraft_term",
    "respraft_commit_index",
    "respraft_applied_index",
    "respraft_last_index",
    "respraft_log_entries",
    "respraft_state_durable_index",
    "respraft_snapshots_under_way",
    "respraft_batch_commands",
    "respraft_pending_batches",
    "respraft_state_keys",
    "respraft_large_collections",
    "respraft_largest_collection_elements",
    "respraft_connected_clients",
    "respraft_long_commands_running",
    "respraft_peer_connected",
    "respraft_peer_failing",
    "respraft_writes_blocked",
    "respraft_feature_level",
    "respraft_build_info",
    "respraft_shard_own",
    "respraft_shard_slots",
    "respraft_shard_planned_slots",
    "respraft_shard_ready_nodes",
}
LABELS = {"cause", "command", "family", "kind", "member", "outcome", "part", "peer", "version", "le"}
LABELS |= {"file", "of_group", "phase", "source", "target", "slots"}
LABELS |= {"entry", "user", "state"}  # Of the bad entry. A node shows one at a time.
LABELS |= {"name", "severity"}  # Of the findings, which are a fixed list.


@pytest.fixture
def update_before_render() -> Iterator[None]:
    def update() -> None:
        metrics.COMMIT_INDEX.set(41)

    metrics.before_render.append(update)
    yield
    metrics.before_render.remove(update)


def own_families() -> list[Metric]:
    return [family for family in metrics.REGISTRY.collect() if family.name.startswith("respraft_")]


def test_prometheus_can_parse_the_metrics() -> None:
    families = {family.name: family for family in text_string_to_metric_families(metrics.render().decode())}

    assert families["respraft_build_info"].samples[0].labels == {"version": __version__}
    assert {"process_cpu_seconds", "python_info", "respraft_commands", "respraft_term"} <= families.keys()
    assert not [name for name in families if name.endswith("_created")]


@pytest.mark.usefixtures("update_before_render")
def test_gauges_are_updated_when_metrics_are_read() -> None:
    assert b"\nrespraft_commit_index 41.0\n" in metrics.render()


def test_series_with_known_labels_exist_from_the_start() -> None:
    text = metrics.render().decode()

    # If a series appeared with its first event, rate() would not count this event.
    for series in (
        'respraft_proposals_total{outcome="lost"}',
        'respraft_commands_total{kind="local"}',
        'respraft_disk_bytes{part="raft"}',
    ):
        assert f"\n{series} " in text


def test_every_name_ends_with_its_unit() -> None:
    for family in own_families():
        name = family.name
        assert family.type == "counter" or name.endswith(UNITS) or name in BARE_NAMES, name
        assert not name.endswith(("_ms", "_milliseconds", "_kb", "_count", "_sum", "_bucket")), name


def test_every_help_is_a_sentence() -> None:
    for family in own_families():
        assert family.documentation.endswith("."), family.name
        assert len(family.documentation) >= len("Open connections."), family.name


def test_labels_have_few_possible_values() -> None:
    metrics.BAD_ENTRY.labels("812", "SET", "default", "drop").set(1)
    metrics.PEER_CONNECTED.labels("2").set(1)
    metrics.EXECUTION_SECONDS.set({"string": ([("0.001", 1.0), ("+Inf", 1.0)], 0.001)})

    for family in own_families():
        for sample in family.samples:
            assert sample.labels.keys() <= LABELS, sample.name


def test_pauses_of_the_garbage_collector_are_measured_until_the_end() -> None:
    gc.disable()  # No other collections than those of this test.
    try:
        stop = metrics.watch_garbage_collector()
        before = _gc_pauses()
        gc.collect()
        during = _gc_pauses()
        stop()
        gc.collect()
        after = _gc_pauses()
    finally:
        gc.enable()

    assert before < during == after


def _gc_pauses() -> float:
    value = metrics.REGISTRY.get_sample_value("respraft_gc_pause_seconds_count")
    assert value is not None
    return value
