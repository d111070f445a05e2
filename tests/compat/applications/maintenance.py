"""Celery, RQ, BullMQ and a subscriber at work, with default settings, for the tests of maintenance."""

import itertools
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import kombu.exceptions
import redis
from celery import Celery
from rq import Queue

from tests.compat.applications.trial import NODE_SOURCES, PYTHON, Trial
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

TASKS: Final = "tests.compat.applications.celery_tasks"
APPLICATIONS: Final = ("celery", "rq", "bullmq", "subscriber")

JOB_INTERVAL_S: Final = 0.5
RQ_BACKLOG: Final = 10
"""RQ starts a process for each job, so on a busy host it would fall ever further behind the producer."""

RECOVERY_S: Final = 180.0
"""RQ doubles its pause after each failed attempt to connect, up to a minute."""

_LOST_CONNECTION: Final = (redis.ConnectionError, redis.TimeoutError, kombu.exceptions.OperationalError)


def start_haproxy(trial: Trial) -> str:
    """Start HAProxy with conf/haproxy.cfg in front of all nodes, and return its URL."""
    [port] = free_ports(1)
    text = (REPOSITORY / "conf" / "haproxy.cfg").read_text(encoding="utf-8")
    text = re.sub(r"(?m)^#.*", "", text)
    text = re.sub(r"bind \S+", f"bind {LOOPBACK}:{port}", text)
    for number, node in trial.cluster.nodes.items():
        own = f"server node-{number} {LOOPBACK}:{node.client_port} port {node.http_port}"
        text = re.sub(rf"server node-{number} .*", own, text)
    assert "10.0.0." not in text, "all addresses are on loopback"
    path = trial.directory / "haproxy.cfg"
    path.write_text(text, encoding="utf-8")
    trial.start("haproxy", "-db", "-f", str(path))
    return f"redis://{LOOPBACK}:{port}/0"


class Workload:
    """The workers, and a producer that gives jobs to all of them through the same address."""

    def __init__(self, trial: Trial, url: str, node_path: str) -> None:
        self.trial: Final = trial
        self._numbers = itertools.count()
        self._accepted: set[str] = set()  # What the jobs will note.
        self._errors: list[Exception] = []
        self._client = redis.Redis.from_url(url)
        self._celery = Celery(broker=url)
        environment = {"APPLICATION_URL": url, "NODE_PATH": node_path}
        trial.start(*PYTHON, "celery", "--app", TASKS, "worker", "-c", "1", environment=environment)
        trial.start(*PYTHON, "rq.cli", "worker", "--url", url)
        trial.start("node", str(NODE_SOURCES / "maintenance.js"), url, environment=environment)

    @contextmanager
    def producing(self) -> Iterator[None]:
        """Add jobs and publish messages meanwhile. Then wait until all accepted jobs are done."""
        ended = threading.Event()
        producer = threading.Thread(target=self._produce, args=(ended,))
        producer.start()
        try:
            yield
        finally:
            ended.set()
            producer.join()
        assert not self._errors
        self.wait_until(lambda: not self._missing(), "no job is missing")
        self.wait_until(self._rq_waits, "RQ has reported its last job")

    def wait_for_progress(self, *applications: str) -> None:
        """Wait until these applications, or all, have got something that is produced from now on."""
        first = next(self._numbers)

        def all_have() -> bool:
            have = {name for name, number in map(str.split, self.trial.notes()) if int(number) > first}
            return have.issuperset(applications or APPLICATIONS)

        self.wait_until(all_have, "each application has new work")

    def endure(self, seconds: float) -> None:
        """Let a fault last so long. Fail if a worker exits meanwhile."""
        end_s = time.monotonic() + seconds
        self.wait_until(lambda: time.monotonic() >= end_s, "the end of the fault")

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        """Wait for a condition. Fail if a worker exits meanwhile."""
        eventually(lambda: self.trial.all_run() and condition(), RECOVERY_S, what=what)

    def _rq_waits(self) -> bool:
        cluster = self.trial.cluster
        with cluster.client(cluster.leader()) as client:
            return any(each["cmd"] == "blmove" and "b" in each["flags"] for each in client.client_list())

    def _missing(self) -> set[str]:
        notes = set(self.trial.notes())
        of_bullmq = {each.replace("subscriber", "bullmq") for each in notes}
        return (self._accepted | of_bullmq) - notes

    def _produce(self, ended: threading.Event) -> None:
        while not ended.wait(JOB_INTERVAL_S):
            number = next(self._numbers)
            try:
                with suppress(*_LOST_CONNECTION):
                    self._client.publish("news", number)
                    if sum(job.startswith("rq ") for job in self._missing()) < RQ_BACKLOG:
                        Queue(connection=self._client).enqueue(
                            "tests.compat.applications.trial.note", f"rq {number}"
                        )
                        self._accepted.add(f"rq {number}")
                    self._celery.send_task(f"{TASKS}.write_down", [f"celery {number}"])
                    self._accepted.add(f"celery {number}")
            except redis.RedisError as error:
                self._errors.append(error)
