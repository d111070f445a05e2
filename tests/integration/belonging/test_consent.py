"""An empty node that is set up for peers founds a cluster only when it is told to."""

import re
import shlex
import shutil
from contextlib import ExitStack

import pytest
import redis

from tests.integration import forked
from tests.integration.cluster import SECRET
from tests.integration.commands import done, in_process, refused
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base

PASSWORD = "pa55"


class Node:
    """A node with flags only: a file that sets `peer.listen` would make it wait anyway."""

    def __init__(self, home, *flags):
        home.mkdir()
        self.port, self.data, self.log = free_base([100, 200]), home / "data", home / "output"
        self.address, self.flags, self.process = f"{LOOPBACK}:{self.port}", flags, None
        self.data.mkdir()

    def start(self, *flags):
        self.kill()
        words = [*self.flags, *flags, "--bind", LOOPBACK, "--port", self.port, "--dir", self.data]
        with self.log.open("w") as log:
            self.process = forked.start(["server", *words], {}, log, log)
        return self

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def lose_disk(self):
        self.kill()
        shutil.rmtree(self.data)
        self.data.mkdir()

    def ask(self, *words):
        with redis.Redis(LOOPBACK, self.port, password=PASSWORD, retry=None, socket_timeout=60) as client:
            return client.execute_command(*words)

    def logs(self, text):
        eventually(lambda: text in self.log.read_text(), what=f"{self.log} has {text!r}")

    def serves(self, key, value):
        def has_value():
            try:
                return self.ask("GET", key) == value
            except redis.RedisError:
                return False

        eventually(has_value, what=f"the node of {self.log} serves {key}")


@pytest.fixture
def nodes(tmp_path):
    def make(name, *flags):
        files = "--cluster-secret-file", tmp_path / "secret", "--client-requirepass-file", password
        node = Node(tmp_path / name, *flags, *files)
        stack.callback(node.kill)
        return node

    (tmp_path / "secret").write_text(SECRET)
    (password := tmp_path / "it's a; password").write_text(PASSWORD)
    with ExitStack() as stack:
        yield make


def test_the_first_node_founds_once_by_command_and_rejoins_after_losing_its_disk(nodes):
    first = nodes("1").start()
    first.logs("RAFT.CLUSTER INIT once")
    [advised] = {*re.findall("`respraft (member init .*)`", first.log.read_text())}
    _, _, *login = words = shlex.split(advised)
    with pytest.raises(redis.ResponseError, match=f"NOCLUSTER .*{re.escape(advised)}"):
        first.ask("SET", "lock", "first")
    status = in_process("status", *login)
    assert status.returncode == 1 and advised in status.stderr
    assert "name one node" in refused("member", "init", first.address, f"{LOOPBACK}:1")

    assert "Founded cluster" in done(*words)
    assert first.ask("SET", "lock", "first")
    assert "has a cluster already" in in_process(*words).stderr
    others = [nodes(name, "--join", first.address).start() for name in "23"]
    for each in others:
        each.logs("joined cluster")
    for each in others:
        each.kill()
    first.lose_disk()
    first.start().logs("may be a member that has lost its disk")
    with pytest.raises(redis.ResponseError, match="NOCLUSTER"):
        first.ask("SET", "lock", "second", "NX")
    for each in others:
        each.start()
    first.serves("lock", b"first")


def test_a_node_that_is_about_to_rejoin_founds_nothing(nodes):
    node = nodes("1")
    own = "--bind", LOOPBACK, "--port", node.port, "--dir", node.data
    done("repair", "--rejoin", "--contact", f"{LOOPBACK}:{free_base([])}", *own)
    node.start().logs("joins its cluster again")
    node.logs("serves clients on")
    init = in_process("member", "init", f"redis://:{PASSWORD}@{node.address}")
    assert init.returncode and "is a member that has lost its data" in init.stderr
    with pytest.raises(redis.ResponseError, match="NOCLUSTER"):
        node.ask("SET", "lock", "second", "NX")


def test_a_node_with_user_lines_needs_the_flag_and_only_for_one_start(nodes, tmp_path):
    (tmp_path / "redis.conf").write_text(f"user default on >{PASSWORD} ~* &* +@all\n")
    node = nodes("1", tmp_path / "redis.conf").start()
    node.logs("start it once with `--cluster-init yes`")
    node.start("--cluster-init", "yes").serves("key", None)
    node.ask("SET", "key", "value")
    node.start().serves("key", b"value")


def test_the_files_of_redis_are_data(nodes):
    source, node = nodes("1").start("--cluster-init", "yes"), nodes("2")
    source.serves("key", None)
    source.ask("SET", "key", "value")
    done("export", f"redis://:{PASSWORD}@{source.address}", node.data / "dump.rdb")
    node.start().serves("key", b"value")
