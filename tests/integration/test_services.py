"""A defect in a service is logged and reported, and the node goes on."""

import asyncio
import json

import pytest

import respraft
from respraft import assembly
from respraft.exit_codes import EXIT_STORAGE_FAILED
from respraft.runtime.services import OneJob, Service
from respraft.status.findings import Finding, Kind
from tests.integration import defects, failing_services
from tests.integration.cluster import Cluster
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.ports import free_ports

NAMES = {
    each.name
    for each in Service.__subclasses__()
    if each is not OneJob and each.__module__.startswith("respraft.") and ".library." not in each.__module__
} | {"release of memory"}


def plant(directory, monkeypatch, error="KeyError"):
    flag = directory / "failing"
    source = f"""
from pathlib import Path
from respraft.storage.interface import StorageFailed
from tests.integration.failing_services import plant
plant(Path({str(flag)!r}), error={error})
"""
    defects.plant(directory, monkeypatch, source)
    return flag


def finding(port, name, about):
    document = json.loads(in_process("status", f"127.0.0.1:{port}", "--json").stdout)
    return "".join(
        each["text"] for each in document["details"] if (each["name"], each["about"]) == (name, about)
    )


def test_each_service_may_fail_on_all_nodes(tmp_path, monkeypatch):
    (flag := plant(tmp_path, monkeypatch)).touch()
    (backups := tmp_path / "backups").mkdir()
    with Cluster(tmp_path, settings={"backup": {"directory": str(backups)}}) as cluster:
        cluster.nodes[3].environment = {"RESPRAFT_CLUSTER_JOIN": f"127.0.0.1:{cluster.nodes[1].client_port}"}
        cluster.launch(3)
        cluster.start(1, 2)
        with cluster.client(2) as client:
            assert client.incr("n") == 1
        text = eventually(lambda: finding(cluster.nodes[1].client_port, "job_failed", "node 3"))
        assert set(text.partition(": ")[2].partition(". The node")[0].split(", ")) == NAMES
        for name in NAMES:
            for line in (f'the background job "{name}" has failed', f"KeyError: 'planted in {name}'"):
                eventually(lambda line=line: line in cluster.log_text(3), what=line)
        flag.unlink()
        eventually(lambda: failing_services.RECOVERED in cluster.log_text(3), 90)
        cluster.wait_ready()
        eventually(lambda: all(each in cluster.log_text(3) for each in ("saved all data in", "[job_failed]")))
        assert 'job_failed",severity="problem"} 1' in cluster.http(3, "/metrics")[1]
        assert cluster.stop(3) == 0


def test_a_storage_error_in_a_job_stops_the_node(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "StorageFailed")
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        flag.touch()
        assert cluster.wait(1) == EXIT_STORAGE_FAILED


class Echo(respraft.Machine):
    def apply(self, command, _context):
        return command

    def read(self, query):
        return query


def alone(directory, kind=respraft.Node):
    peer, port = free_ports(2)
    members = [respraft.Member(1, f"127.0.0.1:{peer}", f"127.0.0.1:{port}")]
    return kind(Echo(), respraft.Configuration(id=1, directory=directory / "data", members=members)), port


def test_a_node_of_the_library_reports_failed_jobs_too(tmp_path, monkeypatch, caplog):
    (flag := tmp_path / "failing").touch()
    failing_services.plant(flag, monkeypatch.setattr)
    node, port = alone(tmp_path)
    with node:
        assert node.write(b"a") == b"a"
        assert "housekeeping" in finding(port, "job_failed", "node 1")
    assert 'the background job "housekeeping" has failed' in caplog.text


def test_a_storage_error_in_a_job_fails_a_node_of_the_library(tmp_path, monkeypatch, caplog):
    failing_services.plant(flag := tmp_path / "failing", monkeypatch.setattr, respraft.StorageFailed)
    with alone(tmp_path)[0] as node:
        flag.touch()
        eventually(lambda: "the node stops because of an error" in caplog.text)
        with pytest.raises(respraft.NodeFailed):
            node.write(b"a")


def test_a_stopped_node_of_the_library_leaves_no_timer_and_no_task(tmp_path):
    async def run():
        async with alone(tmp_path, respraft.AsyncNode)[0] as node:
            await node.write(b"a")
        loop = asyncio.get_running_loop()
        end_s = loop.time() + 30
        while any(not each.cancelled() for each in loop._scheduled):
            assert loop.time() < end_s, loop._scheduled
            await asyncio.sleep(0.05)
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(run())


class Probe(Service):
    def __init__(self, name, calls, *, refuses=False):
        self.name, self._calls, self._refuses = name, calls, refuses

    async def open(self):
        self._calls.append(f"open {self.name}")
        if self._refuses:
            raise OSError("in use")

    def start(self, _jobs):
        self._calls.append(f"start {self.name}")

    async def stop(self):
        self._calls.append(f"stop {self.name}")

    @property
    def unready(self):
        return {"b": "b warms up", "c": "c warms up"}[self.name]

    def findings(self):
        if self.name == "c":
            yield Finding(Kind.SAVE_LATE, "c is late.")


def add(monkeypatch, probes):
    def with_probes(*arguments, usual=assembly.of_library):
        listed, ports = usual(*arguments)
        return [*listed, *probes], ports

    monkeypatch.setattr(assembly, "of_library", with_probes)


def test_services_run_in_their_order_and_bring_their_findings_and_reasons(tmp_path, monkeypatch):
    calls = []
    add(monkeypatch, [Probe(name, calls) for name in "abc"])
    node, port = alone(tmp_path)
    with node:
        node.write(b"a")
        assert finding(port, "save_late", "node 1") == "c is late."
        assert "node 1: a. " in finding(port, "job_failed", "node 1")
        assert "b warms up" in in_process("status", f"127.0.0.1:{port}").stdout
    assert ", ".join(calls) == "open a, open b, open c, start a, start b, start c, stop c, stop b, stop a"


def test_if_a_service_cannot_open_none_starts(tmp_path, monkeypatch):
    calls = []
    add(monkeypatch, [Probe(name, calls, refuses=name == "b") for name in "abc"])
    with pytest.raises(OSError, match="in use"):
        alone(tmp_path)[0].start()
    assert calls == ["open a", "open b", "stop b", "stop a"]
