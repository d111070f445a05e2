"""Celery's Redis becomes one node, then three, and Redis again, by the steps of the manual.

Its trial on one host, with the proxy and a killed node, works too.
"""

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

import pytest
import redis
from celery import Celery

from respraft.net.client import Connection, Server, ServerFailed
from tests.compat.applications.test_celery import MODULE
from tests.compat.moving.contents import contents
from tests.compat.moving.load import DAY_MS, Load
from tests.integration import forked
from tests.integration.cluster import REPOSITORY
from tests.integration.commands import done
from tests.integration.eventually import eventually
from tests.integration.manual import Console, blocks_of, replaced
from tests.integration.ports import free_base
from tests.integration.test_manual_procedures import serving

PASSWORD = "correct-horse"
REDIS = "redis-server-7.4"
TASKS = 10


@contextmanager
def running(*words, **environment):
    with subprocess.Popen(words, cwd=REPOSITORY, env=os.environ | environment) as process:
        try:
            yield
            process.terminate()
            assert process.wait(60) == 0
        finally:
            process.kill()


def lines_of(heading, start="respraft "):
    lines = "".join(blocks_of("swap.md", "sh", heading)).splitlines()
    return [line for line in lines if line.startswith(start)]


class Hosts:
    """Three loopback addresses, each with a redis.conf."""

    def __init__(self, directory):
        self.directory, self.port = directory, free_base([100, 200])
        for number in (1, 2, 3):
            (home := directory / str(number)).joinpath("data").mkdir(parents=True)
            (home / "secret").write_text("0123456789abcdef")
            (home / "redis.conf").write_text(
                f"bind 127.0.0.{number}\nport {self.port}\ndir {home / 'data'}\nrequirepass {PASSWORD}\n"
                "appendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n"
            )

    def names(self, number=1):
        home = self.directory / str(number)
        return {"10.0.0.": "127.0.0.", "6379": self.port, "/etc/redis": home, "/var/lib/redis": home / "data"}

    def arguments(self, line, number=1):
        """Return those of a `respraft server` in the manual."""
        return shlex.split(replaced(line, self.names(number)), comments=True)[2:]

    def connection(self, number=1):
        return Connection(Server(host=f"127.0.0.{number}", port=self.port, password=PASSWORD))

    def contents(self, number=1):
        def serves():
            with suppress(ServerFailed), self.connection(number) as server:
                return server.ask(["EXISTS", "none"]) == 0
            return False

        eventually(serves)
        with self.connection(number) as server:
            return contents(server)


class Jobs:
    """Each server runs the tasks that its predecessor has queued, and queues some for its successor."""

    def __init__(self, hosts):
        self.url, self.notes = f"redis://:{PASSWORD}@127.0.0.1:{hosts.port}/0", hosts.directory / "notes"
        self.ids = []

    def queue(self):
        with Celery(broker=self.url, set_as_current=False) as app:
            for _ in range(TASKS):
                self.ids.append(app.send_task(f"{MODULE}.double", [len(self.ids)]).id)

    def work(self):
        flags = "--pool", "solo", "--without-mingle", "--without-gossip"
        worker = sys.executable, "-m", "celery", "--app", MODULE, "worker", *flags
        results = [f"celery-task-meta-{each}" for each in self.ids]
        with (
            running(*worker, APPLICATION_URL=self.url, APPLICATION_NOTES=str(self.notes)),
            redis.Redis.from_url(self.url) as client,
        ):
            eventually(lambda: client.exists(*results) == len(results) and not client.exists("unacked"))
        assert sorted(map(int, self.notes.read_text().split())) == list(range(len(self.ids)))
        self.queue()


@pytest.mark.requires_tool(REDIS)
def test_every_key_is_equal_at_each_step_there_and_back(tmp_path, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    hosts = Hosts(tmp_path)
    jobs, names, redis_conf = Jobs(hosts), hosts.names(), tmp_path / "1/redis.conf"
    names["Redis 7.0"] = "Redis 7.4"  # Hash fields have TTLs.
    check, alone = lines_of("The steps")
    first, joining = lines_of("Grow to three nodes")

    def worked():
        jobs.work()
        found = hosts.contents()
        names["48211"] = len(found[0])
        return found

    with running(REDIS, redis_conf):
        hosts.contents()
        with hosts.connection() as server:
            (load := Load(server, DAY_MS, seed=0)).fill(100)
            load.step(200)
        jobs.queue()
        expected = worked()
        done("server", *hosts.arguments(check))

    with (
        Console("swap.md", tmp_path, names, slice(2)) as there,
        Console("swap.md", tmp_path, names, slice(2, None)) as back,
        ExitStack() as nodes,
    ):
        with serving(*hosts.arguments(alone)):
            assert hosts.contents() == expected
            with pytest.raises(redis.AuthenticationError):
                redis.Redis(port=hosts.port, retry=None).get("k")
            there.run("--verify")
            expected = worked()

        node = nodes.enter_context(serving(*hosts.arguments(first)))
        for number in (2, 3):
            nodes.enter_context(serving(*hosts.arguments(joining, number)))
        there.repeat("status")
        assert [hosts.contents(number) for number in (1, 2, 3)] == [expected] * 3
        expected = worked()

        back.run("export")
        node.terminate()
        assert node.wait() == 0
        with running(REDIS, redis_conf):
            assert hosts.contents() == expected
            back.run("--verify")
            nodes.close()
            expected = worked()

    done("adopt", "--yes", *hosts.arguments(*lines_of("Adopt the files of Redis")))
    with serving(*hosts.arguments(alone)):
        assert hosts.contents() == expected


@pytest.mark.requires_tool("openssl")
def test_a_client_of_the_trial_on_one_host_counts_on_when_its_node_is_killed(tmp_path, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    hosts = Hosts(tmp_path)
    names = hosts.names() | {f"700{number}": free_base([100, 200]) for number in (1, 2, 3)}
    names |= {"/var/tmp": tmp_path}

    def words(line):
        return shlex.split(replaced(line, names), comments=True)[1:]

    with serving(*words(lines_of("The steps")[1])[1:]) as alone:
        hosts.contents()
        alone.terminate()
        assert alone.wait() == 0
    [secret] = lines_of("Grow to three nodes", "(umask")
    subprocess.run(["sh", "-ec", replaced(secret, names)], check=True)

    addresses = [f"127.0.0.1:{names[f'700{number}']}" for number in (1, 2, 3)]
    with (
        Console("swap.md", tmp_path, {"10.0.0.1:6379": addresses[0]}, slice(1, 2)) as console,
        ExitStack() as stack,
    ):
        lines = lines_of("On one host, for a trial")
        nodes = [stack.enter_context(serving(*words(line)[1:])) for line in lines]
        console.repeat("status")
        proxy = forked.start(["proxy", "--port", hosts.port, *addresses], {}, sys.__stdout__, sys.__stderr__)
        stack.callback(proxy.wait)
        stack.callback(proxy.kill)
        hosts.contents()
        with hosts.connection() as client:
            assert client.ask(["INCR", "trial:counter"]) == 1
            pid = int(re.search(rb"process_id:(\d+)", client.ask(["INFO", "server"]))[1])
            [in_use] = [node for node in nodes if node.pid == pid]
            in_use.kill()
            in_use.wait()
            assert client.ask(["INCR", "trial:counter"]) == 2
        with hosts.connection() as client:
            assert client.ask(["GET", "trial:counter"]) == b"2"
