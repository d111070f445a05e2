"""Run all recipes side by side while the node that they use fails again and again, and count the damage.

The run fails on any damage behind the proxy. It needs root, `ip` and `iptables`.

Behind the proxy, the applications set only a URL. Each fault outlasts a default timeout of 5 s, so they pass
only if the proxy leaves the node in time. `--routes proxy --only outage --faults 2` takes all nodes down
instead, and uses the longer timeouts.

Errors are exceptions, logged errors and warnings, and exits of producers and workers. The jobs of BullMQ have
no `jobId`, so a resent one counts twice.
"""

import argparse
import itertools
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from benchmarks.machine import end_servers_on_sigterm
from tests.chaos.firewall import Firewall, Unavailable
from tests.compat.applications import node_packages
from tests.compat.applications.recipes.application import NAMES, Application
from tests.compat.applications.recipes.faults import FAULT_S, NetworkFaults
from tests.compat.applications.recipes.route import ROUTES, Route, route_to
from tests.compat.applications.trial import Trial
from tests.integration.cluster import Cluster

FAULTS: Final = ("kill", "pause", "cut_from_peers", "cut_from_all")

OUTAGE_S: Final = 20.0
"""The nodes need some more seconds to start, within the proxy's timeout."""

RECOVERY_S: Final = 150.0
"""If no job runs for so long, the missing ones are lost. This outlasts a lock of BullMQ."""


class Run:
    """All applications on one route."""

    def __init__(self, applications: list[Application], route: Route, faults: NetworkFaults) -> None:
        self._applications = applications
        self._route = route
        self._faults = faults
        self._stalls: Counter[str] = Counter()

    def inject(self, fault: str) -> None:
        """Wait until all applications work, and then hurt their node.

        An application has stalled if it runs no job in the second half of the fault.
        """
        before = self._runs()
        self._wait(RECOVERY_S, lambda: not self._idle_since(before))
        assert not (idle := self._idle_since(before)), f"no job has run in {RECOVERY_S} s: {idle}"
        self._wait(1.0)
        node_id, role = self._route.node_in_use()
        print(f"{time.strftime('%X')} {fault}: node {node_id}, {role}", flush=True)
        with getattr(self._faults, fault)(node_id):
            if fault == "outage":
                self._wait(OUTAGE_S)
            else:
                self._wait(FAULT_S / 2)
                before = self._runs()
                self._wait(FAULT_S / 2)
                self._stalls.update(self._idle_since(before))
        self._route.cluster.wait_ready()

    def finish(self) -> bool:
        """Wait for the last jobs, and print the counts. Tell whether there was no damage."""
        for each in self._applications:
            each.stop_producers()
        before = None
        while before != (before := self._runs()):  # On a busy host, a worker may have a backlog.
            self._wait(RECOVERY_S, lambda: all(each.has_finished() for each in self._applications))
        rows = {each.name: (*each.counts(), self._stalls[each.name]) for each in self._applications}
        for name, row in {"": ("jobs", "errors", "lost", "twice", "stalls"), **rows}.items():
            print(f"{name:10}", *(f"{cell:>7}" for cell in row))
        unfinished = [each.name for each in self._applications if not each.has_finished()]
        print(f"unfinished: {', '.join(unfinished) or 'none'}")
        closed = self._route.closed_connections()
        if proxy := self._route.proxy:
            resumed = proxy.metrics()["connections_resumed_total"]
            print(f"connections resumed: {resumed:.0f}, closed: {closed or 0}")
        return not unfinished and not closed and not any(any(row[1:]) for row in rows.values())

    def _runs(self) -> dict[str, int]:
        return {each.name: each.runs() for each in self._applications}

    def _idle_since(self, before: dict[str, int]) -> list[str]:
        return [name for name, runs in self._runs().items() if runs == before[name]]

    def _wait(self, seconds: float, until: Callable[[], bool] = bool) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s and not until():
            for each in self._applications:
                each.supervise()
            time.sleep(0.2)


def measure(route_name: str, faults: list[str], directory: Path, firewall: Firewall) -> bool:
    """Run the applications on a new cluster with default settings. Tell whether there was no damage."""
    with ExitStack() as stack:
        cluster = stack.enter_context(
            Cluster(directory, group_of=firewall.mark, automatic_timers=True)
        ).start()
        trials = {}
        for name in NAMES:
            (directory / name).mkdir()
            trials[name] = Trial(cluster, directory / name)
        route = stack.enter_context(route_to(cluster, route_name, has_longer_timeouts="outage" in faults))
        if proxy := route.proxy:
            stack.callback(lambda: (directory / "proxy.txt").write_text(proxy.log()))
        applications = [
            Application(name, stack.enter_context(closing(trials[name])), route) for name in NAMES
        ]
        run = Run(applications, route, NetworkFaults(cluster, firewall))
        for fault in faults:
            run.inject(fault)
        return run.finish()


def main() -> int:
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--routes", nargs="+", choices=ROUTES, default=ROUTES)
    parser.add_argument("--faults", type=int, default=30, help="how many on each route")
    parser.add_argument(
        "--only",
        nargs="+",
        choices=(*FAULTS, "outage"),
        default=FAULTS,
        help="`outage` kills all nodes, and so uses the longer timeouts",
    )
    parser.add_argument("--keep", action="store_true", help="keep the logs, as after a failure")
    options = parser.parse_args()
    end_servers_on_sigterm()
    node_packages.install()  # The firewall moves this process into a network without a way out.
    try:
        firewall = Firewall()
    except Unavailable as error:
        parser.error(f"cannot drop packets: {error}")
    faults = list(itertools.islice(itertools.cycle(options.only), options.faults))
    for route in options.routes:
        directory = Path(tempfile.mkdtemp(prefix=f"respraft-recipes-{route}-"))
        print(f"{route}, with logs in {directory}", flush=True)
        if not measure(route, faults, directory, firewall) and route == "proxy":
            return 1
        if not options.keep:
            shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
