"""The lists of `tests/stages.py` name tests that exist, and leave a part of each subject in CI."""

import re

import pytest

from tests import stages
from tests.integration.cluster import REPOSITORY

ENTRIES = {
    *stages.COMPILED,
    *stages.ON_SOURCES,
    *stages.WITH_WATCHDOG,
    *stages.SAMPLED,
    *stages.RELEASE,
    *stages.RELEASE.values(),
}


def exists(entry: str) -> bool:
    path, _, function = entry.partition("::")
    file = REPOSITORY / path
    return file.exists() and (not function or f"def {function}(" in file.read_text(encoding="utf-8"))


def test_each_entry_names_tests() -> None:
    assert [entry for entry in sorted(ENTRIES) if not exists(entry)] == []


def test_the_test_that_stands_in_for_a_drill_runs_in_ci() -> None:
    assert stages.left_to_release(stages.RELEASE.values()) == set()


def test_no_test_of_a_guarantee_is_shortened() -> None:
    section = (REPOSITORY / "docs/testing.md").read_text(encoding="utf-8").partition("\n## Before 1.0\n")[2]
    names = re.findall(r"`(test_\w+)`", section.partition("\n## ")[0])
    assert names
    for entry in (*stages.RELEASE, *stages.SAMPLED):
        path, _, function = entry.partition("::")
        assert not [name for name in names if function in ("", name) and exists(f"{path}::{name}")]


@pytest.mark.parametrize(("cases", "kept"), [(1, 1), (8, 2), (9, 3)])
def test_ci_runs_its_share_of_a_sweep_and_at_least_one_case(monkeypatch, cases: int, kept: int) -> None:
    monkeypatch.setitem(stages.SAMPLED, "test_file.py::test_sweep", 4)
    names = [f"test_file.py::test_sweep[{number}]" for number in range(cases)]
    left = stages.left_to_release([*names, "test_file.py::test_sweep_of_another_kind"])
    assert left <= set(names) and len(left) == cases - kept
    assert stages.left_to_release(reversed(names)) == left
