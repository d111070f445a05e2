"""The tools on real nodes that need a password and a client certificate: JSON, databases and members."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.integration.certificates import Files
from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.commands import address, done, in_process
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

PASSWORD = "p[w/@#,"


class Locked:
    """A cluster with `tls.verify_clients`, and an operator who has a certificate."""

    def __init__(self, cluster: Cluster, files: Files) -> None:
        self.cluster, self.files = cluster, files
        self.options = ["--cacert", files.authorities, "--cert", files.certificate, "--key", files.key]
        self.url = f"rediss://:{PASSWORD}@{address(cluster, 1)}"

    def client(self, database: int = 0) -> redis.Redis:
        files = self.files
        tls = {"ssl_ca_certs": files.authorities, "ssl_certfile": files.certificate, "ssl_keyfile": files.key}
        return self.cluster.client(1, ssl=True, password=PASSWORD, db=database, **tls)

    def said(self, *words: object, code: int = 0) -> str:
        ended = in_process(*words, *self.options)
        assert ended.returncode == code, ended
        return ended.stdout + ended.stderr

    def json(self, *words: object) -> Any:
        return json.loads(in_process(*words, "--json", *self.options).stdout)

    def roles(self) -> list[str]:
        return [member["role"] for member in self.json("member", "list", self.url)["members"]]


@pytest.fixture(scope="module")
def locked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Locked]:
    home = tmp_path_factory.mktemp("locked")
    files = Files(home)
    strict: Any = {"tls": {"verify_clients": True}, "client": {"requirepass": PASSWORD, "tls": "optional"}}
    with Cluster(
        home, nodes=1, settings=merged(PATIENT, STEADY, files.settings("required"), strict)
    ) as cluster:
        yield Locked(cluster.start(), files)


def test_errors_name_the_option_that_is_missing(locked: Locked) -> None:
    assert "with --cacert" in in_process("bigkeys", locked.url).stderr
    assert "--cert and --key" in in_process("bigkeys", locked.url, *locked.options[:2]).stderr
    assert "with --sni" in locked.said("bigkeys", locked.url, "--sni", "other", code=2)
    assert in_process("bigkeys", locked.url, "--insecure", *locked.options[2:]).returncode == 0


def test_data_moves_with_a_client_certificate(locked: Locked, tmp_path: Path) -> None:
    backup, dump = tmp_path / "backup", tmp_path / "dump.rdb"
    with locked.client() as client:
        client.flushall()
        client.set("key", "value")
        locked.said("backup", f"{LOOPBACK}:{free_ports(1)[0]}", locked.url, backup)
        verified = json.loads(in_process("verify", backup, "--json").stdout)
        assert (verified["valid"], verified["keys"], verified["cluster_id"]) == (True, 1, "test")
        assert in_process("restore", backup, "--dir", tmp_path / "restored").returncode == 0
        assert (tmp_path / "restored/raft").is_dir()
        assert "copies all databases" in locked.said("export", f"{locked.url}/3", dump)
        client.flushall()
        assert "no difference" in done("import", dump, "-u", locked.url, "--verify-after", *locked.options)
        assert client.get("key") == b"value"


def test_bigkeys_and_bench_use_the_database_of_the_url(locked: Locked) -> None:
    name = b"\xff\x1b[red]"
    with locked.client(5) as client, locked.client(6) as other:
        client.rpush(name, "a", "b")
        other.set("taken:1", "x")
        [found] = locked.json("bigkeys", f"{locked.url}/5")["types"]
        [key] = found["largest"]
        assert (base64.b64decode(key["key_base64"]), key["elements"], key["database"]) == (name, 2, 5)
        bench = ["--prefix", "taken:", "--seconds", 0.01, "--clients", 2]
        assert locked.json("bench", f"{locked.url}/6", *bench)["exit_code"] == 2
        measured = locked.json("bench", f"{locked.url}/5", *bench)
        assert measured["complete"] and [each["rps"] > 0 for each in measured["results"]] == [True] * 12
        assert (client.dbsize(), other.dbsize()) == (1, 1)
    with locked.client() as client:
        assert not client.keys("taken:*")


def test_a_node_is_added_promoted_made_the_leader_and_removed(locked: Locked) -> None:
    cluster, url = locked.cluster, locked.url
    assert "Add another node first" in locked.said("member", "remove", url, 1, code=2)
    assert "`respraft member list` shows the ids" in locked.said("member", "remove", url, 9, code=2)
    nowhere = f"{LOOPBACK}:{free_ports(1)[0]}"
    assert "Start the new node first" in locked.said("member", "add", url, nowhere, code=2)
    cluster.newcomer(2)
    assert "as node 2, a learner" in locked.said("member", "add", url, address(cluster, 2), "--learner")
    assert locked.roles() == ["leader", "learner"]
    assert "respraft member promote" in locked.said("member", "transfer", url, 2, code=2)
    eventually(lambda: in_process("member", "promote", url, 2, *locked.options).returncode == 0)
    assert "Node 2 leads" in locked.said("member", "transfer", url, 2)
    assert locked.roles() == ["voter", "leader"]

    def is_reported() -> bool:
        status = locked.json("status", url)
        roles = [member["role"] for member in status.get("members", [])]
        return roles == ["follower", "leader"] and status["works"] and status["leader_id"] == 2

    eventually(is_reported)
    assert "the cluster stops if one more voter fails" in locked.said("member", "remove", url, 2)
    eventually(lambda: locked.roles() == ["leader"])
