"""The commands of docs/standby.md, with 80 ms between the sites, under load through a proxy at each site."""

import json
import re
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import pairwise, starmap

import pytest
import redis

from tests.integration.commands import respraft
from tests.integration.eventually import eventually
from tests.integration.manual import Console, blocks_of, replaced
from tests.integration.ports import LOOPBACK, free_base, free_ports
from tests.integration.sites import Sites
from tests.integration.test_manual_procedures import ask_host, serving, started

MAIN, STANDBY = (1, 2, 3), (4, 5, 6)
ROUND_TRIP_S = 0.08
WATCH, SWITCH, RECOVER, REPAIR, GROW, OLD_SITE, REJOIN = starmap(
    slice, pairwise((0, 2, 5, 8, 9, 10, 11, None))
)
"""The commands of the guide, in parts."""


class Hosts:
    """Host n is known as 127.0.0.n, where its relay is. Its node listens at 127.0.1.n."""

    def __init__(self, directory, running):
        self.directory, self.port, self.nodes = directory, free_base([100, 200]), {}
        self.sites = running.enter_context(Sites(ROUND_TRIP_S))
        self.names = {f"10.0.{n // 4}.{(n - 1) % 3 + 1}": f"127.0.0.{n}" for n in MAIN + STANDBY}
        self.names |= {"7001": self.port, "7201": self.port + 200}
        self._running = running
        script = blocks_of("tutorial.md", "sh", "Three hosts")[0]
        script += blocks_of("standby.md", "sh")[0].replace("1 2 3", "4 5 6")
        names = {"10.0.0.": "127.0.0.", "10.0.1.": "127.0.0.", "standby-": "node-"}
        subprocess.run(["sh", "-ec", replaced(script, names)], cwd=directory, check=True)
        self.password = (directory / "client_password").read_text().strip()
        for number in MAIN + STANDBY:
            self._prepare(number)

    def _prepare(self, number):
        (home := self.directory / f"host-{number}").mkdir()
        for name in ("client_password", "cluster_secret", "authority.pem"):
            shutil.copy(self.directory / name, home)
        for suffix in ("pem", "key"):
            shutil.copy(self.directory / f"node-{number}.{suffix}", home / f"node.{suffix}")
        [settings] = blocks_of("tutorial.md" if number in MAIN else "standby.md", "toml")
        public, own = f"127.0.0.{number}", f"127.0.1.{number}"
        names = {"id = 1": f"id = {number}", "/etc/respraft": home, "/var/lib/respraft": home / "data"}
        names |= {f'listen = "{first}': f'listen = "{own}' for first in ("10.0.0.1", "10.0.1.1")}
        for section, port in (("[client]", self.port), ("[peer]", self.port + 100)):
            names[section] = f'{section}\nannounce = "{public}:{port}"'
            self.sites.relay(number in MAIN, public, own, port)
        (home / "respraft.toml").write_text(replaced(f"{settings}[peer]\n", self.names | names))

    def add_to_main_site(self, line, *numbers):
        for number in numbers:
            file = self.directory / f"host-{number}/respraft.toml"
            file.write_text(file.read_text().replace("[cluster]", f"[cluster]\n{replaced(line, self.names)}"))

    def guide(self, part, names=None):
        console = Console("standby.md", self.directory, self.names | (names or {}), part)
        console.export(REDISCLI_AUTH=self.password)
        return console

    def at(self, number):
        return {"/etc/respraft": self.directory / f"host-{number}"}

    def start(self, *numbers):
        for number in numbers:
            file = self.directory / f"host-{number}/respraft.toml"
            self.nodes[number] = node = self._running.enter_context(serving("--config", file))
            self.sites.processes[node.pid] = number in MAIN

    def start_in_turn(self, *numbers):
        for number in numbers:
            self.start(number)
            eventually(lambda number=number: self.ask(number, "EXISTS", "none") == 0)

    def stop(self, *numbers):
        for number in numbers:
            self.nodes[number].terminate()
        assert not any(self.nodes[number].wait() for number in numbers)

    def ask(self, number, *command):
        return ask_host(self.directory, self.port, number, *command)

    def proxy(self, is_main):
        [port], [_, command] = free_ports(1), blocks_of("standby.md", "sh")
        names = self.names | {"6379": port, "authority.pem": self.directory / "authority.pem"}
        process = self._running.enter_context(started(*replaced(command, names).split()[1:]))
        self.sites.processes[process.pid] = is_main
        client = redis.Redis(LOOPBACK, port, password=self.password, retry=None, socket_timeout=60)
        self._running.callback(client.close)
        eventually(lambda: serves(client))
        return process, client

    def members(self, number):
        words = f"127.0.0.{number}:{self.port}", "--cacert", self.directory / "authority.pem"

        def members():
            """On a busy host, a relay can delay a new connection for longer than the tool waits."""
            status = json.loads(respraft("status", "--json", *words, REDISCLI_AUTH=self.password).stdout)
            return status.get("members")

        return {each["id"]: each for each in eventually(members)}

    def switch(self, to, away, leader_host):
        """Follow the steps with these ids."""
        names = {"4 5 6": " ".join(map(str, to)), "1 2 3": " ".join(map(str, away))}
        names |= {
            f"Node {shown} ": f"Node {own} " for shown, own in zip(STANDBY + MAIN, to + away, strict=True)
        }
        names |= {" 4 --cacert": f" {to[0]} --cacert"}
        eventually(lambda: all(each["ready"] for each in self.members(leader_host).values()))
        with self.guide(SWITCH, names) as guide:
            guide.run("promote", "transfer", "demote")
        members = self.members(leader_host)
        assert tuple(each for each in members if members[each]["voter"]) == to


def serves(client):
    with suppress(redis.RedisError):
        return client.exists("none") == 0
    return False


class Load:
    """Each writer appends its numbers to a list, and never repeats a command."""

    def __init__(self, name, clients):
        self.acknowledged_s = {f"{name}:{number}": [] for number in range(len(clients))}
        self._ends = threading.Event()
        self._pool = ThreadPoolExecutor(len(clients))
        self._writers = [
            self._pool.submit(self._write, *each) for each in zip(self.acknowledged_s, clients, strict=True)
        ]

    def _write(self, key, client):
        times_s = self.acknowledged_s[key]
        while not self._ends.wait(0.005):
            client.rpush(key, len(times_s))
            times_s.append(time.monotonic())

    def advance(self, count=10):
        goals = {key: len(times_s) + count for key, times_s in self.acknowledged_s.items()}
        eventually(lambda: all(len(self.acknowledged_s[key]) >= goal for key, goal in goals.items()))

    def end(self):
        """Return the errors of the writers."""
        self._ends.set()
        self._pool.shutdown()
        return [error for writer in self._writers if (error := writer.exception())]

    def end_whole(self, client):
        self.advance()
        assert not self.end()
        for key, times_s in self.acknowledged_s.items():
            assert list(map(int, client.lrange(key, 0, -1))) == list(range(len(times_s)))


@pytest.mark.requires_tool("openssl")
def test_a_standby_takes_over_on_purpose_and_after_the_loss_of_the_main_site(tmp_path):
    with ExitStack() as running:
        hosts = Hosts(tmp_path, running)

        def load(name, *clients):
            running.callback((writers := Load(name, clients)).end)
            writers.advance()
            return writers

        hosts.start(*MAIN)
        eventually(lambda: hosts.ask(1, "SET", "order:1", "paid"))
        hosts.start_in_turn(*STANDBY)
        hosts.add_to_main_site(re.search(r"join = .*", blocks_of("standby.md", "toml")[0])[0], *MAIN)
        (main_proxy, main), (_, standby) = hosts.proxy(is_main=True), hosts.proxy(is_main=False)
        writers = load("switch", main, main, standby, standby)
        with hosts.guide(WATCH) as guide:
            guide.run("export")
            guide.repeat("status")
        assert all(hosts.members(1)[each]["lag_seconds"] >= ROUND_TRIP_S / 2 for each in STANDBY)

        hosts.switch(STANDBY, MAIN, 4)
        writers.advance()
        hosts.switch(MAIN, STANDBY, 1)
        writers.end_whole(main)
        assert not any(tmp_path.glob("host-*/data/set-aside*"))

        writers = load("loss", main, main)
        hosts.sites.is_cut = True
        writers.advance()
        for process in (main_proxy, *map(hosts.nodes.get, MAIN)):
            process.kill()
            process.wait()
        writers.end()
        asked_s = time.monotonic()
        whole_until_s = asked_s - hosts.members(4)[4]["lag_seconds"]
        fail_over(hosts)
        eventually(lambda: serves(standby))
        for key, times_s in writers.acknowledged_s.items():
            kept = list(map(int, standby.lrange(key, 0, -1)))
            assert kept == list(range(len(kept))) and len(kept) < len(times_s)
            assert times_s[len(kept)] > whole_until_s

        writers = load("return", standby, standby)
        hosts.sites.is_cut = False
        come_back(hosts)
        hosts.switch((9, 10, 11), (4, 7, 8), 1)
        writers.end_whole(standby)
        assert hosts.ask(1, "GET", "order:1") == b"paid"


def fail_over(hosts):
    with hosts.guide(RECOVER, hosts.at(4)) as guide:
        guide.repeat("status", code=1)
        hosts.stop(*STANDBY)
        guide.run("recover", code=1)  # The answer is not the cluster's name.
        guide.run("--yes")
    hosts.start(4)
    for number in (5, 6):
        hosts.guide(REPAIR, hosts.at(number)).run("repair")
    hosts.start_in_turn(5, 6)
    eventually(lambda: all(each["ready"] for each in hosts.members(4).values()))
    hosts.guide(GROW).run("promote")


def come_back(hosts):
    hosts.start(*MAIN)
    hosts.guide(OLD_SITE).repeat("status", code=1)
    for number in MAIN:
        assert hosts.ask(number, "GET", "order:1") is None
        hosts.stop(number)
        hosts.add_to_main_site("learner = true", number)
        with hosts.guide(REJOIN, hosts.at(number)) as guide:
            guide.run("repair")
        hosts.start_in_turn(number)
    assert [each for each, member in hosts.members(4).items() if not member["voter"]] == [9, 10, 11]
