"""The log of a node says who has done what, and has no password and no value."""

import json
import re
import socket
from contextlib import suppress

import pytest
import redis

from respraft.status.audit import ALIKE_MAX, EVENTS_ALIKE_MAX
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

LINE = r'^\d{4}.* audit user="(.*)" address=127.0.0.1:\d+ db=0 index=(\d+) result=(\w+) command=(.*)$'


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("audit"), nodes=1).start() as cluster:
        with cluster.client(1) as client:
            client.execute_command("ACL", "SETUSER", "ann", "on", ">hush", "~a*", "+@all", "-keys")
        yield cluster


def lines(node):
    return re.findall(LINE, node.log_text(1), re.MULTILINE)


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        ("SET a hush; GET a; CONFIG GET port; RAFT.NODE LIST; ACL LOG", []),
        ("flushall", ['ann OK "FLUSHALL"']),
        ("MULTI; SET a hush; FLUSHDB; SLOWLOG RESET; EXEC", ['ann OK "FLUSHDB"', 'ann OK "SLOWLOG RESET"']),
        ("MULTI; FLUSHDB; DISCARD", []),
        ("EVAL redis.call('swapdb',1,2) 0 hush", ['ann OK "SWAPDB" "1" "2"']),
        ("EVAL redis.call('flushdb')return{err='hush'} 0", ['ann ERR "FLUSHDB"']),
        ("RAFT.ONCE id 1 FLUSHALL; RAFT.ONCE id 1 FLUSHALL", ['ann OK "FLUSHALL"']),
        ("ACL SETUSER bob on >hush +get", ['ann OK "ACL SETUSER" "bob" "on" ">***" "+get"']),
        ("ACL SETUSER bob hush", ['ann ERR "ACL SETUSER"']),
        ("CONFIG SET slowlog-max-len 77", ['ann OK "CONFIG SET" "slowlog-max-len"']),
        ("KEYS hush", ['ann NOPERM "KEYS"']),
        ('SET b"\n\x1b hush', [r'ann NOPERM "SET" "b\"\n\x1b"']),
        ("ft.search staff hush", ['ann NOPERM "FT.SEARCH" "staff:*"']),
        ("MULTI; FT.AGGREGATE staff hush; EXEC", ['ann NOPERM "FT.AGGREGATE" "staff:*"']),
        ("FT.CREATE b PREFIX 1 b SCHEMA t TAG", ['ann NOPERM "FT.CREATE" "b*"']),
        ("EVAL redis.call('get','b') 0", ['ann NOPERM "GET" "b"']),
        ("RAFT.ONCE other 1 FT.DROPINDEX staff", ['ann NOPERM "FT.DROPINDEX" "staff:*"']),
        ("AUTH ann hush2", ['ann WRONGPASS "AUTH"']),
        ("AUTH hush ann", ['(unknown user) WRONGPASS "AUTH"']),
    ],
)
def test_a_command_leaves_these_lines(node, commands, expected):
    with node.client(1) as admin, suppress(redis.ResponseError):  # It exists, unless a case has flushed it.
        admin.execute_command("FT.CREATE", "staff", "PREFIX", 1, "staff:", "SCHEMA", "name", "TAG")
    before = len(lines(node))
    with node.client(1, username="ann", password="hush", single_connection_client=True) as client:
        client.response_callbacks.clear()
        for command in commands.split("; "):
            with suppress(redis.RedisError):
                client.execute_command(*command.split(" "))
    assert [f"{user} {result} {text}" for user, _, result, text in lines(node)[before:]] == expected
    assert "hush" not in node.log_text(1)


@pytest.mark.quick
def test_a_client_that_leaves_at_once_has_its_line_with_the_index_of_its_entry(node):
    before = len(lines(node))
    with socket.create_connection((LOOPBACK, node.nodes[1].client_port)) as client:
        client.sendall(b"FLUSHALL\r\n")
    [line] = eventually(lambda: lines(node)[before:])
    assert line == ("default", str(node.status(1)["applied_index"]), "OK", '"FLUSHALL"')


def test_repeated_refusals_and_commands_displace_no_event_and_stay_in_the_log(node):
    before = len(lines(node))
    with node.client(1) as admin:
        admin.flushall()
        for n in range(40):
            with socket.create_connection((LOOPBACK, node.nodes[1].client_port)) as client:
                client.sendall(
                    b"AUTH u%d x\r\nAUTH ann hush\r\nGET b%d\r\nCLIENT UNBLOCK 1\r\nQUIT\r\n" % (n, n)
                )
                while client.recv(4096):
                    pass
        events = "".join(
            each["text"] for each in json.loads(admin.execute_command("RAFT.EVENTS", 30, "JSON"))
        )
    assert [events.count(each) for each in ("WRONGPASS", "NOPERM", "UNBLOCK")] == [1, 1, EVENTS_ALIKE_MAX]
    assert "FLUSHALL" in events
    assert len(lines(node)) == before + 1 + 3 * 40


def test_a_flood_is_counted_and_hides_no_other_command(tmp_path):
    with Cluster(tmp_path, nodes=1).start() as cluster, cluster.client(1) as client:
        pipeline = client.pipeline(transaction=False)
        for _ in range(1000):
            pipeline.slowlog_reset()
        pipeline.flushall().execute()
        cluster.stop(1)
        assert [line[3] for line in lines(cluster)] == ['"SLOWLOG RESET"'] * ALIKE_MAX + ['"FLUSHALL"']
        assert f'{1000 - ALIKE_MAX} of "SLOWLOG RESET"' in cluster.log_text(1)
