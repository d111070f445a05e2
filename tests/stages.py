"""Which tests run in which stage of CI. `tests/plugin.py` turns these lists into markers.

An entry is a directory, a file or a test function.
"""

from collections.abc import Iterable
from hashlib import sha256
from math import ceil
from typing import Final

PROCESS: Final = ("tests/integration/", "tests/compat/")
"""Tests that start real servers. They get the marker `process`, and also `slow` unless they have `quick`."""

COMPILED: Final = (
    "tests/project/test_build.py",
    "tests/project/test_replay.py",
    "tests/unit/commands/",
    "tests/unit/engine/",
    "tests/unit/keyspace/test_machine_integers.py",
    "tests/unit/lua/",
    "tests/unit/migration/",
    "tests/unit/rdb/",
    "tests/unit/resp/test_requests.py",
    "tests/unit/server/clients/test_login_check.py::"
    "test_a_refused_request_is_freed_without_the_garbage_collector",
    "tests/integration/proxy/test_departures.py",
    "tests/integration/proxy/test_resuming.py",
    "tests/integration/proxy/test_tracking.py",
    "tests/integration/swapping/",
    "tests/integration/test_consistency.py",
    "tests/integration/test_consistency_check.py",
    "tests/integration/test_failover.py",
    "tests/integration/test_library.py::test_any_node_serves_writes_and_reads",
    "tests/integration/test_poison.py",
)
"""Tests that CI runs on compiled modules. They get the marker `compiled` unless they have `interpreted`."""

WITH_WATCHDOG: Final = (
    "tests/integration/test_bad_entries.py",
    "tests/integration/test_blocked_output.py",
    "tests/integration/test_during_long_commands.py",
    "tests/integration/test_failover.py",
    "tests/integration/test_lifecycle.py",
    "tests/integration/test_poison.py",
    "tests/integration/test_stall.py",
    "tests/integration/test_workers.py",
)
"""Tests in which forked nodes start their watchdog. Nodes in new interpreters always do."""

RELEASE: Final = {
    "benchmarks/tests/test_standby.py": "benchmarks/tests/test_zones.py",
    "tests/integration/test_standby.py": "tests/integration/belonging/test_old_site.py",
}
"""Drills that are left to the stage `release`, each with the shorter test of the same code that CI runs."""

SAMPLED: Final = {}
"""Sweeps, each with the share of its cases that CI runs. The stage `release` has the other cases."""


def left_to_release(names: Iterable[str]) -> set[str]:
    """Return those of these test ids that `RELEASE` or `SAMPLED` leaves out of CI.

    A hash of the id chooses the sample. So it is the same in each run, and follows no order of parameters.
    """
    left: set[str] = set()
    sweeps: dict[str, list[str]] = {}
    for name in names:
        function = name.partition("[")[0]
        if function in RELEASE or function.partition("::")[0] in RELEASE:
            left.add(name)
        elif function in SAMPLED:
            sweeps.setdefault(function, []).append(name)
    for function, cases in sweeps.items():
        cases.sort(key=lambda name: sha256(name.encode()).digest())
        left.update(cases[ceil(len(cases) * SAMPLED[function]) :])
    return left
