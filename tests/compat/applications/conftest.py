"""The fixtures of all applications. A test that fails shows what the nodes and the application printed."""

import gc
import os
import shutil
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications import node_packages
from tests.compat.applications.trial import Trial
from tests.integration.cluster import PATIENT, STEADY, Cluster, merged

ALWAYS: Final = {"test_celery.py", "test_java_sample.py", "test_lock.py"}
"""The modules that `make test-all` runs as well. Their Python packages are in the extra `test`."""

_ALL: Final = os.environ.get("ALL_APPLICATIONS") == "1"

_OUTPUT_SHOWN: Final = 8000
"""Characters of each output that a failure shows."""


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    """Leave out the modules whose packages only `make applications` installs."""
    name = collection_path.name
    return True if name.startswith("test_") and name not in ALWAYS and not _ALL else None


@pytest.fixture
def trial(tmp_path: Path) -> Iterator[Trial]:
    """Three ready nodes, of which one leads until it is killed, and a place for the application."""
    with Cluster(tmp_path / "nodes", settings=merged(PATIENT, STEADY)) as cluster:
        trial = Trial(cluster.start(), tmp_path)
        yield trial
        gc.collect()  # Objects of an application may say goodbye to their node, or wait for it in vain.
        trial.close()


@pytest.fixture(scope="session")
def node_path() -> str:
    """Install the packages of `node/package.json`, and return where they are."""
    if shutil.which("npm") is None:
        pytest.skip("npm is missing: install Node.js 26 or newer")
    return node_packages.install()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the last output to the report of a failure."""
    report = yield
    trial = item.funcargs.get("trial") if isinstance(item, pytest.Function) else None
    if report.failed and isinstance(trial, Trial):
        report.sections.append(("application", trial.output()[-_OUTPUT_SHOWN:]))
        for node_id in trial.cluster.nodes:
            report.sections.append((f"node {node_id}", trial.cluster.log_text(node_id)[-_OUTPUT_SHOWN:]))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show what tests have recorded as an `outcome`: a backlog's processor time, or a driver's errors."""
    for report in terminalreporter.getreports(""):
        for outcome in (value for name, value in report.user_properties if name == "outcome"):
            terminalreporter.write_line(f"{outcome}: {report.nodeid.rpartition('/')[2]}")
