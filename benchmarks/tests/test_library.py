"""The benchmark of the library gets its replies from each kind of cluster, and sees snapshots."""

import pytest

from benchmarks import library

pytestmark = [pytest.mark.process, pytest.mark.slow]


def test_each_form_of_call_has_a_row(monkeypatch):
    monkeypatch.setattr(library.library_node, "SYNCOBJ_SETTINGS", {})  # The extra `bench` is optional.
    results = library.measure_calls(rounds=1, seconds=0.2)
    assert all(each["writes"] and each["cpu_us"] for rounds in results.values() for each in rounds)
    assert "AsyncNode, typed / bytes" in library.calls_report(results)


def test_each_node_notes_its_pauses():
    row = library.measure_pauses("dataclasses", records=5000, snapshots=1)
    assert int(row["overlapping"].rpartition(" ")[2]) >= 3
