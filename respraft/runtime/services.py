"""A node is a list of services: the features around consensus, such as backups or the client port.

`assembly.py` has the lists. All services are opened in the order of their list, then started in that order,
and stopped in the opposite one. CONTRIBUTING.md shows how to add one.
"""

from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, Final

from respraft.config.memory import host_bytes
from respraft.node.interface import BusReceiver
from respraft.node.node import ConsensusNode
from respraft.runtime.bus import Bus
from respraft.runtime.jobs import Job, Jobs, Runner, Work
from respraft.status.findings import Finding
from respraft.status.node_status import DETAIL_CHARACTERS_MAX, NodeStatus, node_status, node_view
from respraft.status.node_view import NodeView
from respraft.status.pins import Pin

FINDINGS_MAX: Final = 8
"""Of the services of one node, so that the reports of all nodes fit into a bus message."""


class Service(BusReceiver):
    """Each subclass overrides only what it needs. With a `topic`, it gets bus messages."""

    name: str
    """For the operator, if it fails."""

    async def open(self) -> None:
        """Get what may be refused, such as a port. The node does not run yet."""

    def start(self, jobs: Jobs) -> None:
        """Begin the background work. An exception here or in `open` refuses the start of the node."""

    async def stop(self) -> None:
        """Finish, and give up what `open` has got, even if that has failed. The jobs end afterwards."""

    @property
    def unready(self) -> str:
        """Why clients should not use this node, or "". An exception is no reason: all nodes may have it."""
        return ""

    def in_status(self, status: NodeStatus) -> NodeStatus:
        """Fill in fields for INFO and the health checks. After an exception they keep their defaults."""
        return status

    def in_view(self, view: NodeView) -> NodeView:
        """Fill in fields of the report by which `monitoring/diagnosis.py` compares the nodes."""
        return view

    def findings(self) -> Iterable[Finding]:
        """Return what is wrong on this node. Anybody who reaches the status page can read the texts."""
        return ()

    def pins(self) -> Iterable[Pin]:
        """Return the work that can give up disk space."""
        return ()


class OneJob(Service):
    """A service that only awaits a function."""

    def __init__(self, name: str, work: Work) -> None:
        self.name = name
        self._work = work

    def start(self, jobs: Jobs) -> None:
        jobs.run(self._work)


class Services:
    """Starts, asks and stops the services of one node. Create it on the event loop."""

    def __init__(self, node: ConsensusNode[Any]) -> None:
        self.node: Final = node
        self.bus = node.bus = Bus(node.notify)
        self._runner = Runner(node.fail_of_storage)
        self._jobs: dict[Service, Jobs] = {}
        self._asked: dict[str, dict[Service, Job]] = {
            question: {} for question in ("unready", "in_status", "in_view", "findings", "pins")
        }  # Only those that have an answer.
        self._opened = AsyncExitStack()
        self._host_bytes = host_bytes()

    def add(self, services: Iterable[Service]) -> None:
        for service in services:
            self._jobs[service] = Jobs(self._runner, service.name)
            if service.topic:
                self.bus.receive(service)
            for question, asked in self._asked.items():
                if getattr(type(service), question) is not getattr(Service, question):
                    asked[service] = Job(service.name)

    async def open(self) -> None:
        for service, jobs in self._jobs.items():
            self._opened.callback(jobs.cancel)
            self._opened.push_async_callback(service.stop)
            await service.open()

    def start(self) -> None:
        for service, jobs in self._jobs.items():
            service.start(jobs)

    def cancel_jobs(self) -> None:
        """End all background work at once, because the node has failed."""
        for jobs in self._jobs.values():
            jobs.cancel()

    async def stop(self) -> None:
        """Stop all that were opened, even if some raise an exception."""
        await self._opened.aclose()

    def unready(self) -> str:
        """Return why clients should not use this node, or ""."""
        for service, job in self._asked["unready"].items():
            try:  # The replica asks in each tick, so the usual way is short.
                if reason := service.unready:
                    return reason
            except Exception:
                self._runner.attempt(job, partial(getattr, service, "unready"))
        return ""

    def status(self) -> NodeStatus:
        """Return the state of this node, and of the cluster as this node sees it."""
        status = node_status(self.node, self._host_bytes)
        for service, job in self._asked["in_status"].items():
            status = self._runner.attempt(job, partial(service.in_status, status)) or status
        return status

    def view(self, status: NodeStatus) -> NodeView:
        """Return what this node reports about itself."""
        view = node_view(self.node, status)
        for service, job in self._asked["in_view"].items():
            view = self._runner.attempt(job, partial(service.in_view, view)) or view
        found: list[Finding] = self._gather("findings")
        own = [(each.kind.label, each.text[:DETAIL_CHARACTERS_MAX]) for each in found[:FINDINGS_MAX]]
        return view.amended(findings=tuple(own), failed_jobs=tuple(self._runner.failed()))

    def pins(self) -> list[Pin]:
        return self._gather("pins")

    def _gather(self, question: str) -> list[Any]:
        def ask(service: Service) -> list[Any]:
            return list(getattr(service, question)())

        answers = [
            self._runner.attempt(job, partial(ask, each)) for each, job in self._asked[question].items()
        ]
        return [item for answer in answers for item in answer or ()]
