"""A user of one key prefix learns neither the names nor the values of other keys."""

import base64
import urllib.request
from collections.abc import Iterator

import pytest

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.test_access_routes import SCRIPT, Client, connect

Clients = tuple[Client, Client]


@pytest.fixture
def clients(shared_cluster: Cluster) -> Iterator[Clients]:
    """An administrator, and a client of the user `shop` on another node."""
    shared_cluster.wait_for_features()
    admin, shop = connect(shared_cluster, 1), connect(shared_cluster, 2)
    rules = "reset on >x ~shop:* %W~inbox:* (%R~news:*) +@all -sync -monitor"
    assert admin.ask("FLUSHALL", f"ACL SETUSER shop {rules}", "HSET pay:ann salary 90817") == [
        b"OK",
        b"OK",
        1,
    ]
    assert "proto" in str(shop.ask("HELLO 3 AUTH shop x"))
    yield admin, shop
    admin.close()
    shop.close()


def pushes_until(client: Client, key: str) -> str:
    text = ""
    while key not in text:
        text += str(client.read())
    return text


def test_a_backup_needs_its_own_rule(clients: Clients) -> None:
    admin, shop = clients
    admin.ask("ACL SETUSER shop +sync")
    for line in ("RAFT.BACKUP BEGIN", "raft backup begin stale", "SYNC", "RAFT.NODE ADD 0 127.0.0.1:1"):
        assert "NOPERM" in shop.ask(line)[0]
    assert "NOPERM" in shop.ask("MULTI", "RAFT.BACKUP BEGIN", "EXEC")[1]
    admin.ask("ACL SETUSER shop +raft.backup")
    assert shop.ask("RAFT.BACKUP BEGIN") == [b"OK"]
    admin.ask("ACL SETUSER shop +@all")
    assert "NOPERM" in shop.ask("RAFT.BACKUP FILES")[0]


def test_events_do_not_tell_which_keys_another_user_was_denied(
    clients: Clients, shared_cluster: Cluster
) -> None:
    def figures() -> bytes:
        login = {"Authorization": f"Basic {base64.b64encode(b'shop:x').decode()}"}
        url = f"http://{LOOPBACK}:{shared_cluster.nodes[2].http_port}/status.json"
        with urllib.request.urlopen(urllib.request.Request(url, headers=login)) as response:
            return bytes(response.read())

    admin, shop = clients
    assert "NOPERM" in shop.ask("GET pay:bob")[0]
    admin.ask("ACL SETUSER shop +raft.events")
    eventually(lambda: b"pay:bob" in figures())
    admin.ask("ACL SETUSER shop +@all -monitor")
    assert "NOPERM" in shop.ask("RAFT.EVENTS")[0]
    assert b"pay:bob" not in figures()


@pytest.mark.parametrize(
    "line", ["CLIENT TRACKING ON BCAST", "CLIENT TRACKING ON BCAST NOLOOP", "RAFT.WATCH *"]
)
def test_changes_name_only_the_keys_that_the_user_may_read_now(clients: Clients, line: str) -> None:
    admin, shop = clients
    shop.ask(line)
    admin.ask("MSET pay:bob 1 inbox:a 1 news:a 1 shop:a 1")
    text = pushes_until(shop, "shop:a")
    assert "news:a" in text and "pay:" not in text and "inbox:" not in text
    admin.ask("ACL SETUSER shop resetkeys", "MSET shop:b 1 news:b 1", "SET news:c 1")
    assert "shop:b" not in pushes_until(shop, "news:c")


def test_a_change_in_front_of_a_login_is_not_lost_to_the_cache(clients: Clients) -> None:
    admin, shop = clients
    admin.ask("ACL SETUSER other reset on nopass ~other:* +@all")
    shop.ask("CLIENT TRACKING ON BCAST", "MULTI", "SET shop:a 1", "AUTH other x", "EXEC")
    assert shop.read() in ([b"invalidate", None], [b"invalidate", [b"shop:a"]])


def test_a_retry_returns_only_own_replies(clients: Clients) -> None:
    admin, shop = clients
    assert admin.ask("RAFT.ONCE payroll 1 HGET pay:ann salary") == [b"90817"]
    assert "EXECUTED" in shop.ask("RAFT.ONCE payroll 1 GET shop:a")[0]
    line = "RAFT.ONCE shop 1 INCR shop:n"
    assert shop.ask(line, "MULTI", line, "EXEC", line) == [1, b"OK", b"QUEUED", [1], 1]


def test_a_search_stays_within_the_prefixes_of_the_user(clients: Clients) -> None:
    admin, shop = clients
    schema = "SCHEMA salary NUMERIC"
    admin.ask(f"FT.CREATE all {schema}", "FT.ALIASADD alias all", "HSET shop:a salary 1")
    assert shop.ask(f"FT.CREATE own PREFIX 1 shop: {schema}") == [b"OK"]
    prefixes = ("", "PREFIX 0", "PREFIX 1 shop", "PREFIX 1 inbox:", "PREFIX 1 pay: PREFIX 1 shop:")
    for line in (
        *[f"FT.CREATE new {each} {schema}" for each in prefixes],
        *["FT.SEARCH all *", "FT.SEARCH alias *", "FT.AGGREGATE all * LOAD *", "FT.INFO all"],
        *["FT.DROPINDEX all DD", "FT.ALIASADD new all", "FT.ALIASUPDATE alias own"],
    ):
        for args in (line, f"RAFT.IF shop:none 0 {line}", [b"EVAL", SCRIPT, b"0", *line.encode().split()]):
            assert "No permissions to access all keys" in str(shop.ask(args)), args
    assert "pay:" not in str(
        shop.ask("FT.SEARCH own * INKEYS 2 pay:ann shop:a", "FT.AGGREGATE own * LOAD @__key")
    )
