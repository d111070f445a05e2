"""The pytest plugin of all tests: which tests are quick, which tools they need, and Hypothesis's settings.

`pyproject.toml` loads it and describes the markers. `docs/testing.md` says how to choose them.

Hypothesis draws the same examples in each run. No example fails for having taken long, because that says
something of the host and nothing of the code.
"""

import gc
import os
import shutil
from collections.abc import Iterator
from math import inf
from typing import Final
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, settings

from respraft import version
from respraft.status.memory import collect_rarely
from respraft.storage import state_options
from tests import example_counts
from tests.integration import forked
from tests.stages import COMPILED, ON_SOURCES, PROCESS, WITH_WATCHDOG, left_to_release

NEW_SEEDS: Final = "new-seeds"
"""The profile of `make differential`: --hypothesis-seed decides the examples."""

NOT_INSTALLED: Final = "which this host does not have"
"""The end of the reason why a test is skipped without its tool."""

settings.register_profile(
    "respraft", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("respraft")
settings.register_profile(
    NEW_SEEDS, settings.get_profile("respraft"), derandomize=False, database=None, print_blob=False
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--quick", action="store_true", help="leave out slow tests, unless a path, -k or -m selects tests"
    )
    parser.addoption("--all-examples", action="store_true", help="let Hypothesis draw all of `max_examples`")


def pytest_configure() -> None:
    """Give tests the thresholds that a server has for its garbage collector."""
    collect_rarely()


def pytest_collection() -> None:
    """Nearly all that is imported and collected lives on, so the garbage collector would find nothing."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)  # Before -m looks at the markers.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Add the markers that follow from `tests/stages.py`, and apply --quick and --all-examples."""
    runs_all = config.getoption("--all-examples")
    if not runs_all and config.getoption("--hypothesis-profile") != NEW_SEEDS:
        example_counts.shorten(items)
    left = left_to_release(item.nodeid for item in items if not item.get_closest_marker("quick"))
    for item in items:
        if item.nodeid in left:
            item.add_marker("release")
        if item.nodeid.startswith(PROCESS):
            item.add_marker("process")
            if not item.get_closest_marker("quick"):
                item.add_marker("slow")
        if item.get_closest_marker("release"):
            item.add_marker("slow")
        spared = not runs_all and item.nodeid.startswith(ON_SOURCES) and not item.get_closest_marker("slow")
        if item.nodeid.startswith(COMPILED) and not spared and not item.get_closest_marker("interpreted"):
            item.add_marker("compiled")

    selected = config.args_source is config.ArgsSource.ARGS or config.option.keyword or config.option.markexpr
    if config.getoption("--quick") and not selected:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("slow")])
        items[:] = [item for item in items if not item.get_closest_marker("slow")]


def pytest_collection_finish() -> None:
    """Spare the garbage collector the modules and the collected tests, which live until the end."""
    gc.collect()
    gc.freeze()
    gc.enable()


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that cannot run here. With RESPRAFT_REQUIRE_TOOLS=1, as in CI, a missing tool fails it."""
    if item.get_closest_marker("process"):
        os.environ[forked.INIT_WAIT] = "false"
    else:
        os.environ.pop(forked.INIT_WAIT, None)
    forked.is_allowed = not item.get_closest_marker("fresh")
    forked.has_watchdog = item.nodeid.startswith(WITH_WATCHDOG)
    if (interpreted := item.get_closest_marker("interpreted")) and version.kind() == "compiled":
        pytest.skip(*interpreted.args)
    names = [name for mark in item.iter_markers("requires_tool") for name in mark.args]
    missing = [name for name in dict.fromkeys(names) if shutil.which(name) is None]
    if not missing:
        return
    reason = f"needs {', '.join(missing)}, {NOT_INSTALLED}"
    if os.environ.get("RESPRAFT_REQUIRE_TOOLS") == "1":
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def pytest_unconfigure(config: pytest.Config) -> None:
    """End the output with the number of skipped tests, and the command that gets their tools."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    skipped = reporter.stats.get("skipped", []) if reporter else []
    without_tool = sum(NOT_INSTALLED in report.longreprtext for report in skipped)
    if without_tool and not hasattr(config, "workerinput"):
        reporter.write_line(
            f"Skipped tests: {len(skipped)}, of which {without_tool} need a program that this host lacks. "
            "`make tools` installs those programs."
        )


@pytest.fixture(autouse=True, scope="session")
def _disk_counts_as_fast() -> Iterator[None]:
    """What a store in this process does must not depend on how busy the host's disk is."""
    with patch.object(state_options, "SLOW_SYNC_S", inf):
        yield
