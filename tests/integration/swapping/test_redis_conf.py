"""Nodes that start with a redis.conf."""

import re
import socket

import pytest
import redis

from respraft.cli import health
from tests.integration import forked
from tests.integration.cluster import PATIENT
from tests.integration.commands import done, in_process, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import free_base

USERS = "user default on >secret ~* &* +@all -flushall\nuser alice on >hers ~a:* +@all -@json\n"

PATIENCE = {f"RESPRAFT_CLIENT_{key.upper()}": str(value) for key, value in PATIENT["client"].items()}
"""An election may take long on a busy host."""


class Node:
    def __init__(self, home):
        home.mkdir()
        self.port = free_base([100, 200])
        self.address = f"127.0.0.1:{self.port}"
        self.file, self.log = home / "redis.conf", home / "output"
        self.process = None

    def start(self, text, *flags):
        self.kill()
        self.file.write_text(f"bind 127.0.0.1\nport {self.port}\n{text}")
        with self.log.open("w") as log:
            words = "server", "redis.conf", *flags
            self.process = forked.start(words, PATIENCE, log, log, cwd=self.file.parent)
        return self

    def listens(self, host="127.0.0.1"):
        assert self.process.poll() is None, self.log.read_text()
        with socket.socket() as trial:
            return trial.connect_ex((host, self.port)) == 0

    def ask(self, line, password="secret", user=None):
        eventually(self.listens)
        with redis.Redis(
            "127.0.0.1",
            self.port,
            username=user,
            password=password,
            protocol=3,
            retry=None,
            socket_timeout=60,
        ) as client:
            return client.execute_command(*line.split())

    def lacks(self, line):
        try:
            self.ask(line, None)
        except redis.ResponseError as error:
            return "unknown" in str(error).lower()
        return False

    def logs(self, text):
        eventually(lambda: text in self.log.read_text())

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


@pytest.fixture
def nodes(tmp_path):
    made = [Node(tmp_path / name) for name in "abc"]
    yield made
    for each in made:
        each.kill()


@pytest.mark.fresh
def test_a_single_node_follows_its_file_at_each_start(nodes, monkeypatch):
    node = nodes[0].start(USERS + "hash-max-ziplist-entries 7\n", "--bind", "127.0.0.1", "127.0.0.2", "-::1")
    with pytest.raises(redis.AuthenticationError):
        node.ask("GET a", password=None)
    assert node.ask("SET a:1 x", "hers", "alice")
    assert node.ask("CONFIG GET hash-max-listpack-entries") == {b"hash-max-listpack-entries": b"7"}
    assert node.listens("127.0.0.2") and not node.listens("127.0.0.3")
    saved = node.file.read_bytes()
    with pytest.raises(redis.ResponseError, match="does not change a redis.conf"):
        node.ask("CONFIG REWRITE")
    assert node.file.read_bytes() == saved
    monkeypatch.chdir(node.file.parent)
    assert health.check([node.process.pid]) == 0

    node.kill()
    done("reset-user", "bob", "--config", node.file, "--dir", node.file.parent)
    node.file.with_name("users.acl").write_bytes(b"\xef\xbb\xbfuser default on >new ~* alldbs +@all\r\n\x1a")
    node.start("aclfile users.acl\n")
    with pytest.raises(redis.AuthenticationError):
        node.ask("GET a:1", "hers", "alice")
    assert node.ask("GET a:1", "new") == b"x"
    eventually(lambda: node.ask("ACL USERS", "new") == [b"bob", b"default"])
    assert node.ask("ACL LOAD", "new")


def test_founders_store_their_users_and_later_starts_undo_no_change(nodes):
    first, second, third = nodes
    text = USERS + "requirepass secret\nset-max-intset-entries 7\n"
    members = ("--cluster-members", f"{first.address},{second.address}", "--node-id")
    first.start(text, *members, "1").logs("clients can connect when")
    assert not first.listens()
    second.start(text, *members, "2")
    assert second.ask("SET a:1 x", "hers", "alice")
    with pytest.raises(redis.exceptions.NoPermissionError):
        first.ask("JSON.GET a:2", "hers", "alice")
    assert first.ask("ACL DELUSER alice") == 1
    for node in (second.start(text, *members, "2"), third.start(text + "dir new", "--join", first.address)):
        node.logs("`user` of this node does not count")
        node.logs("ignoring set-max-intset-entries")
        assert node.ask("ACL USERS") == [b"default"]
    for node in nodes:
        node.kill()
    done("recover", "--dir", first.file.parent, "--port", first.port, "--yes")
    assert first.start(text).ask("ACL USERS") == [b"default"]


def test_a_member_stores_only_the_lines_that_have_changed_since_its_last_start(nodes):
    first, second, _ = nodes
    members = ("--cluster-members", f"{first.address},{second.address}", "--node-id")
    text = USERS + "user bob on >his\nuser carol on >hers\n"
    first.start(text, *members, "1")
    second.start(text, *members, "2")
    assert second.ask("PING") and first.ask("PING")  # Both have stored their files.
    assert second.ask("ACL DELUSER bob") and first.ask("ACL SETUSER erin")
    text = text.replace("user carol", "user dave").replace(">hers ~a:*", ">new ~b:*")
    assert second.start(text, *members, "2").ask("ACL USERS") == b"alice dave default erin".split()
    assert first.ask("SET b:1 x", "new", "alice")
    with pytest.raises(redis.AuthenticationError):
        first.ask("GET a:1", "hers", "alice")

    assert first.ask("ACL DELUSER dave")
    assert second.start(text, *members, "2").ask("ACL USERS") == b"alice default erin".split()
    second.file.with_name("logins.json").unlink()  # As after an upgrade.
    assert second.start(text + "user fred", *members, "2").ask("ACL USERS") == b"alice default erin".split()

    assert second.start("", *members, "2").ask("ACL USERS") == b"default erin".split()
    with pytest.raises(redis.AuthenticationError):
        second.ask("GET a", None)


def test_what_a_member_has_saved_in_its_aclfile_undoes_no_later_change(nodes):
    first, second, _ = nodes
    members = ("--cluster-members", f"{first.address},{second.address}", "--node-id")
    for number, node in enumerate((first, second), 1):
        node.file.with_name("users.acl").write_text(USERS)
        node.start("aclfile users.acl", *members, str(number))
    assert second.ask("PING")  # It has stored its file.
    assert first.ask("ACL SETUSER bob") and first.ask("ACL SAVE") and first.ask("ACL DELUSER bob")
    file = first.file.with_name("users.acl")
    file.write_text(re.sub(r"user alice .*", "user carol", file.read_text()))
    assert first.start("aclfile users.acl", *members, "1").ask("ACL USERS") == [b"carol", b"default"]


def test_requirepass_replaces_the_stored_password_of_a_single_node(nodes):
    node = nodes[0].start("")
    assert node.ask("ACL SETUSER default nopass -flushall", None)
    assert node.ask("SET a x", None)
    with pytest.raises(redis.AuthenticationError):
        node.start("requirepass secret\n").ask("GET a", None)
    assert node.ask("CONFIG SET requirepass old")
    with pytest.raises(redis.AuthenticationError):
        node.start("", "--requirepass", "secret").ask("GET a", "old")
    assert node.ask("GET a") == b"x"
    node.process.terminate()  # After a kill, logins would have to wait for the replay of the log.
    node.process.wait()
    with pytest.raises(redis.AuthenticationError):
        node.start("").ask("GET a", None)
    with pytest.raises(redis.exceptions.NoPermissionError):
        node.ask("FLUSHALL")


def test_no_cluster_is_founded_in_a_missing_dir(nodes):
    node = nodes[0]
    assert node.start("dir gone", "--check").process.wait(60) == 2
    assert node.start("dir gone").process.wait(60) == 2
    node.logs("Mount its volume")
    assert not node.file.with_name("gone").exists()
    assert node.start("dir gone", "--dir", node.file.with_name("gone")).ask("PING", None)


def test_a_database_above_15_is_refused_when_a_client_selects_it(nodes):
    assert nodes[0].start("databases 32").ask("SELECT 15", None)
    with pytest.raises(redis.ResponseError, match="out of range: respraft has 16"):
        nodes[0].ask("SELECT 16", None)


def test_a_disabled_command_is_off_on_each_route_and_in_a_replay_without_its_line(nodes):
    names = ("flushall", "CONFIG", "INFO", "TIME")
    node = nodes[0].start("".join(f'rename-command {name} ""\n' for name in names))
    assert node.ask("SET a x", None)
    for line in ("FlushAll", "CONFIG GET port", "INFO", "RAFT.ONCE c 1 FLUSHALL", "RAFT.IF b 0 FLUSHALL"):
        assert node.lacks(line)
    assert node.lacks("EVAL_RO redis.call('time') 0")
    with redis.Redis("127.0.0.1", node.port) as client:
        client.function_load(
            "#!lua name=l\nredis.register_function('f', function() redis.call('flushall') end)"
        )
        assert node.lacks("FCALL f 0")
        with pytest.raises(redis.ResponseError, match="Unknown Redis command"):  # It needs a worker.
            client.eval("for i = 1, 1e8 do end redis.call('flushall')", 0)
        with pytest.raises(redis.ResponseError, match="unknown command"):
            client.pipeline().delete("a").flushall().execute()
        assert b"flushall" not in client.command_list()
    assert node.lacks("EVAL redis.call('flushall') 0")
    done("status", node.address)
    assert node.start("").ask("GET a", None) == b"x"
    assert node.ask("EVAL redis.call('flushall') 0", None) is None


def test_a_disabled_command_is_off_as_the_first_one_of_a_connection(nodes):
    node = nodes[0].start('rename-command FLUSHALL ""', "--client-standalone", "no")
    assert node.ask("SET a x", None)
    with socket.create_connection(("127.0.0.1", node.port)) as client, client.makefile("rb") as replies:
        client.sendall(b"FLUSHALL\r\n")
        assert replies.readline().startswith(b"-ERR unknown command")
    assert node.ask("GET a", None) == b"x"


def test_a_command_is_off_on_all_nodes_while_one_member_disables_it(nodes):
    first, second, _ = nodes
    assert first.start("").ask("SET a x", None)
    second.start('rename-command DEL ""', "--join", first.address, "--node-id", "2")
    for node in (first, second):
        eventually(lambda node=node: node.lacks("DEL b") and node.lacks("EVAL redis.call('del','a') 0"))
        assert node.ask("GET a", None) == b"x"
    eventually(lambda: "2 of 2" in in_process("status", first.address).stdout)
    first.file.with_name("a.aof").touch()
    assert "turned DEL off" in respraft("import", first.file.with_name("a.aof"), first.address).stderr
    assert first.ask("RAFT.NODE REMOVE 2", None)
    eventually(lambda: not first.lacks("DEL a"))


def test_removing_the_last_user_line_or_the_aclfile_removes_its_users(nodes):
    node = nodes[0].start(USERS)
    assert node.ask("ACL SETUSER bob")
    assert node.start("requirepass new").ask("ACL USERS", "new") == [b"bob", b"default"]
    node.file.with_name("users.acl").write_text(USERS)
    assert node.start("aclfile users.acl").ask("ACL SETUSER carol") and node.ask("ACL SAVE")
    assert node.start("").ask("ACL USERS", None) == [b"default"]


def test_restored_users_stand_until_the_file_changes_but_leave_no_node_open(nodes, tmp_path):
    old, new, _ = nodes
    old.start("").ask("ACL SETUSER bob", None)
    done("backup", old.address, tmp_path / "backup")
    old.kill()
    said = done("restore", tmp_path / "backup", "--dir", new.file.parent, "--port", new.port)
    assert "Restored ACL users: bob." in said
    for text in (USERS, USERS + "timeout 100"):
        assert new.start(text).ask("ACL USERS") == [b"bob", b"default"]
    with pytest.raises(redis.AuthenticationError):
        new.ask("GET a", None)
    assert new.start(USERS + "user carol").ask("ACL USERS") == [b"alice", b"carol", b"default"]


def test_a_cluster_that_shrinks_to_one_node_keeps_a_user_deleted(nodes):
    first, second, _ = nodes
    assert first.start("user alice").ask("PING", None)
    second.start("user alice", "--join", first.address, "--node-id", "2")
    eventually(lambda: "2 of 2" in in_process("status", first.address).stdout)
    eventually(lambda: '"keeps_stored":true' in first.file.with_name("users.json").read_text())
    assert first.ask("ACL DELUSER alice", None) and first.ask("RAFT.NODE REMOVE 2", None)
    assert first.start("user alice").ask("ACL USERS", None) == [b"default"]


def test_a_node_with_only_a_socket_serves_the_tools_and_grows_once_it_has_a_port(
    nodes, monkeypatch, tmp_path
):
    first, second, _ = nodes
    monkeypatch.chdir(first.file.parent)
    text = "port 0\nunixsocket s"
    first.start(text).logs("serves clients on s")
    with redis.Redis(unix_socket_path="s") as client:
        assert client.set("a", "x") and client.info("everything")["tcp_port"] == 0
        with pytest.raises(redis.ResponseError, match="name a port"):
            client.execute_command("RAFT.NODE", "ADD", 0, second.address)
    eventually(lambda: in_process("status", "-s", "s").returncode == 0)  # It serves just before it is ready.
    for tool, *rest in (["backup", tmp_path / "backup"], ["export", tmp_path / "rdb"]):
        assert in_process(tool, "-s", "s", *rest).returncode == 0
    assert first.start(text, "--port", str(first.port)).ask("PING", None)
    second.start("", "--join", first.address)
    eventually(lambda: "2 of 2" in in_process("status", first.address).stdout)
    assert second.ask("GET a", None) == b"x"
    assert first.start(text).process.wait(60) == 2
    first.logs("only for a single node")


def test_a_rule_may_name_raft_commands_if_the_file_has_no_users(nodes):
    node = nodes[0]
    node.start("")
    assert node.ask("ACL SETUSER saver +raft.status +raft.backup", None)


def test_intents_of_the_configuration_that_do_not_hold_are_findings(nodes):
    node = nodes[0]
    node.file.with_name("users.acl").write_text("user default off")
    node.start("user app on >a +@all -shutdown", "--tls-replication", "yes", "--client-acl-file", "users.acl")

    def found():
        return set(re.findall(r"\[(\w+)\]", in_process("status", node.address).stdout))

    eventually(lambda: found() >= {"raft_commands_allowed", "peers_without_tls", "setting_overridden"})
    assert node.ask("ACL SETUSER app -@admin", None)
    eventually(lambda: "raft_commands_allowed" not in found())


def test_a_new_member_brings_no_deleted_user_back(nodes):
    first, second, _ = nodes
    assert first.start("user alice").ask("ACL DELUSER alice", None)
    second.start("user alice", "--join", first.address).logs("`user` of this node does not count")
    assert second.ask("ACL USERS", None) == [b"default"]


def test_a_member_reports_a_user_without_a_line_after_each_restart(nodes):
    first, second, _ = nodes
    assert first.start("user alice").ask("PING", None)
    assert second.start("", "--join", first.address).ask("PING", None)
    eventually(lambda: "2 of 2" in in_process("status", first.address).stdout)
    first.file.with_name("logins.json").unlink()  # As after an upgrade, the next start only records.
    for _ in range(2):
        first.start("").logs("`user` of this node does not count")
        eventually(lambda: '"digest":""' in first.file.with_name("users.json").read_text())


def test_a_restore_with_another_file_keeps_its_users_and_the_limits_of_default(nodes, tmp_path):
    old, new, _ = nodes
    old.start("").ask("ACL SETUSER bob", None)
    done("backup", old.address, tmp_path / "backup")
    old.kill()
    done("restore", tmp_path / "backup", "--config", old.file, "--dir", new.file.parent, "--port", new.port)
    assert new.start("user gone\nuser default on nopass +acl|users").ask("ACL USERS", None) == [
        b"bob",
        b"default",
    ]
    with pytest.raises(redis.exceptions.NoPermissionError):
        new.ask("FLUSHALL", None)
