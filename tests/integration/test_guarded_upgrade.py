"""A cluster with a password, client TLS and backups is upgraded from 0.8.0 under load."""

import itertools
from contextlib import suppress

import redis

from respraft.compat import FEATURE_LEVEL
from tests.integration.certificates import Files
from tests.integration.cluster import PATIENT, REPOSITORY, Cluster, merged
from tests.integration.commands import address, done, in_process
from tests.integration.eventually import eventually
from tests.integration.releases import COMMITS, code_of
from tests.integration.test_peer_trust import allows_clear, client_tls
from tests.integration.test_resharding import working

PASSWORD = "pa55"


def test_no_write_is_lost_or_refused_and_the_backups_go_on(tmp_path):
    def ask(node_id, *command):
        with cluster.client(node_id, password=PASSWORD, ssl=True, ssl_ca_certs=authorities) as client:
            return client.execute_command(*command)

    def count(call):
        """Only a node that stops or starts may fail, so one of the others must answer at the first try."""
        for node_id in itertools.islice(itertools.cycle(cluster.nodes), call % 3, call % 3 + 3):
            with suppress(redis.RedisError):
                replies.append(ask(node_id, "RAFT.ONCE", "test", call, "INCR", "count"))
                return
        raise AssertionError(f"no node has taken write {call}")

    def await_writes():
        written = len(replies)
        eventually(lambda: len(replies) > written + 10)

    files, backups, replies = Files(tmp_path), tmp_path / "backups", []
    authorities = str(files.authorities)
    login = "--cacert", authorities, "-a", PASSWORD
    saving = {"directory": str(backups), "archive": True}
    settings = merged(
        merged(PATIENT, client_tls(files)), {"client": {"requirepass": PASSWORD}, "backup": saving}
    )
    backups.mkdir()
    with Cluster(tmp_path, settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.code = code_of(COMMITS["0.8.0"], tmp_path)
        cluster.start()
        eventually(lambda: list(backups.rglob("*.backup")))
        with working(count):
            for node_id, node in cluster.nodes.items():
                await_writes()
                assert cluster.stop(node_id) == 0
                node.code = REPOSITORY
                cluster.start(node_id)
            eventually(lambda: not allows_clear(cluster))
            await_writes()
        assert replies == list(range(1, len(replies) + 1))
        assert [ask(each, "GET", "count") for each in cluster.nodes] == [b"%d" % len(replies)] * 3

        eventually(lambda: "backups_on_data_disk" in in_process("status", address(cluster, 1), *login).stdout)
        done("member", "accept-backups", address(cluster, 1), *login)
        eventually(lambda: in_process("status", address(cluster, 1), *login).returncode == 0)
        assert f"feature level is {FEATURE_LEVEL}" in in_process("status", address(cluster, 1), *login).stdout
        done("verify", backups)
