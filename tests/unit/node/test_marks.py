"""What a process leaves for the next one: marks, the trace of a worker, and the shown index."""

from types import SimpleNamespace

import pytest

from respraft.node.marks import MarkFile, TraceFile
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.bad_entries.ruling import Blame, Mark
from respraft.services import supervision
from respraft.storage.interface import StartRefused
from respraft.watchdog.activity import RECORD_BYTES, Activity
from tests.unit.commands.keyspace import Keyspace

BLAME = Blame(is_upkeep=True, index=b"\xff" * 1024, key=b"\0")


def test_marks_come_back_and_leave_no_file(tmp_path):
    marks = [Mark(7, 2, may_have_shown=False, promise=BLAME), Mark(5, 2, may_have_shown=True)]
    MarkFile(tmp_path).save(marks)
    assert MarkFile(tmp_path).load() == marks
    MarkFile(tmp_path).save([])
    assert (MarkFile(tmp_path).load(), list(tmp_path.iterdir())) == ([], [])


def test_a_node_with_damaged_marks_does_not_start(tmp_path):
    (tmp_path / "suspects.json").write_text("[{")
    with pytest.raises(StartRefused, match="respraft repair"):
        MarkFile(tmp_path).load()


def test_a_trace_has_its_last_whole_content_or_none(tmp_path):
    trace = TraceFile(tmp_path / "trace")
    assert trace.read() is None
    for blame in (BLAME, None, Blame("SET")):
        trace.write(blame)
        assert trace.read() == blame
    for damaged in ((tmp_path / "trace").read_bytes().replace(b"SET", b"GET"), bytes(100)):
        (tmp_path / "trace").write_bytes(damaged)
        assert trace.read() is None


@pytest.mark.parametrize(("between", "shown"), [("restart", 7), ("boot", None), ("0.4.0", None)])
def test_the_shown_index_survives_only_a_restart_of_the_process(tmp_path, monkeypatch, between, shown):
    found, activity = [], Activity()
    suspects = SimpleNamespace(
        resume=lambda _, step, shown, has_hung: found.append((step and step.entry, shown))
    )
    others = Deaths(activity.underway), Keyspace().machine.read_quarantine
    with supervision.shared(activity, suspects, *others, tmp_path):
        activity.show(7)
        activity.show(3)
        activity.begin(8, 1)
    if between == "boot":
        (tmp_path / "boot_id").write_text("another")
        monkeypatch.setattr(supervision, "BOOT_ID", tmp_path / "boot_id")
    if between == "0.4.0":
        (tmp_path / "activity").write_bytes((tmp_path / "activity").read_bytes()[:RECORD_BYTES])
    with supervision.shared(Activity(), suspects, *others, tmp_path):
        assert found == [(None, None), (8, shown)]


@pytest.mark.parametrize("content", [b"", b"[{", b'[{"unix_ms":1,"kind":"\xff"}]'])
def test_a_damaged_count_of_deaths_begins_anew(tmp_path, content):
    (tmp_path / "deaths.json").write_bytes(content)
    assert MarkFile(tmp_path).load_deaths() == []
