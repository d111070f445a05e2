"""Plain commands on large collections and among many keys, with redis-py."""

import json
from typing import Final

from tests.compat.applications.backlogs.backlog import PATIENCE_S, Backlog, parts
from tests.integration.eventually import eventually

MEMBERS: Final = 110_000
ELEMENTS: Final = 260_000

EXPIRE_ALL: Final = "for i = 0, ARGV[1] - 1 do redis.call('PEXPIRE', 'session:' .. i, 1) end"
CHANGE_JSON: Final = """
local rows = cjson.decode(redis.call('GET', KEYS[1]))
rows[1].id = rows[1].id + 1
redis.call('SET', KEYS[1], cjson.encode(rows))
return #rows"""


def add_members(backlog: Backlog, key: str, numbers: range) -> None:
    backlog.add("ZADD", key, ((number, f"job:{number}") for number in numbers))


def scores(backlog: Backlog, key: str) -> list[tuple[bytes, float]]:
    return [(member, score) for member, score in backlog.client.zrange(key, 0, -1, withscores=True)]


def members(numbers: range) -> list[tuple[bytes, float]]:
    return [(b"job:%d" % number, number) for number in numbers]


def test_keys_finds_five_among_many(backlog: Backlog) -> None:
    backlog.add_strings("user:", ELEMENTS * backlog.scale)
    backlog.add_strings("cache::", 5)
    found = backlog.with_failover(lambda: backlog.client.keys("cache::*"))
    assert sorted(found) == [b"cache::%d" % number for number in range(5)]


def test_randomkey_finds_the_key_that_stays_while_the_others_expire(backlog: Backlog) -> None:
    count, client = 200_000 * backlog.scale, backlog.client
    backlog.add_strings("session:", count)
    client.set("stays", 1)
    client.eval(EXPIRE_ALL, 0, count)
    eventually(lambda: not client.exists(f"session:{count - 1}"), what="the TTL ends")
    assert backlog.with_failover(client.randomkey, short=True) == b"stays"
    eventually(lambda: client.dbsize() == 1, PATIENCE_S, what="the expired keys are removed")


def test_zremrangebyscore_leaves_the_newest(backlog: Backlog) -> None:
    count = MEMBERS * backlog.scale
    add_members(backlog, "due", range(count + 1000))
    assert backlog.with_failover(lambda: backlog.client.zremrangebyscore("due", "-inf", count - 1)) == count
    assert scores(backlog, "due") == members(range(count, count + 1000))


def test_ltrim_leaves_half(backlog: Backlog) -> None:
    count = ELEMENTS * backlog.scale
    backlog.add("RPUSH", "log", range(count))
    assert backlog.with_failover(lambda: backlog.client.ltrim("log", count // 2, -1), short=True)
    assert list(map(int, backlog.client.lrange("log", 0, -1))) == list(range(count // 2, count))


def test_xtrim_leaves_the_newest(backlog: Backlog) -> None:
    count, client = MEMBERS * backlog.scale, backlog.client
    backlog.pipeline(("XADD", "events", f"{number + 1}-0", "n", number) for number in range(count + 1000))
    assert backlog.with_failover(lambda: client.xtrim("events", 1000, approximate=False), short=True) == count
    assert [int(fields[b"n"]) for _, fields in client.xrange("events")] == list(range(count, count + 1000))


def test_zunionstore_adds_each_score_once(backlog: Backlog) -> None:
    count = MEMBERS * backlog.scale
    add_members(backlog, "total", range(2 * count // 3))
    add_members(backlog, "today", range(count // 3, count))
    assert backlog.with_failover(lambda: backlog.client.zunionstore("total", ["total", "today"])) == count
    both = range(count // 3, 2 * count // 3)
    expected = {member: score * (2 if score in both else 1) for member, score in members(range(count))}
    assert dict(scores(backlog, "total")) == expected


def test_sunionstore_stores_all_members(backlog: Backlog) -> None:
    count = MEMBERS * backlog.scale
    backlog.add("SADD", "one", range(2 * count // 3))
    backlog.add("SADD", "other", range(count // 3, count))
    assert backlog.with_failover(lambda: backlog.client.sunionstore("all", ["one", "other"])) == count
    assert set(map(int, backlog.client.smembers("all"))) == set(range(count))


def test_sort_stores_all_members_in_order(backlog: Backlog) -> None:
    count = MEMBERS * backlog.scale
    backlog.add("SADD", "ids", range(count))
    assert backlog.with_failover(lambda: backlog.client.sort("ids", desc=True, store="sorted")) == count
    assert list(map(int, backlog.client.lrange("sorted", 0, -1))) == list(reversed(range(count)))


def test_copy_is_made_once(backlog: Backlog) -> None:
    count = MEMBERS * backlog.scale
    add_members(backlog, "due", range(count))
    assert backlog.with_failover(lambda: backlog.client.copy("due", "copy"))  # A second COPY would reply 0.
    assert scores(backlog, "copy") == members(range(count))


def test_dump_can_be_restored(backlog: Backlog) -> None:
    count, client = ELEMENTS * backlog.scale, backlog.client
    backlog.add("HSET", "users", ((number, number) for number in range(count)))
    assert backlog.with_failover(lambda: client.restore("restored", 0, client.dump("users"))) == b"OK"
    assert client.hlen("restored") == count
    for part in parts(range(count)):
        assert list(map(int, client.hmget("restored", part))) == part


def test_a_script_changes_a_json_document_once(backlog: Backlog) -> None:
    count, client = 700 * backlog.scale, backlog.client
    rows = [{"id": n, "name": f"customer {n}", "tags": ["a", "b"], "price": n * 1.25} for n in range(count)]
    document = json.dumps(rows)
    assert len(document) > 50_000 * backlog.scale
    client.set("customers", document)
    assert backlog.with_failover(lambda: client.eval(CHANGE_JSON, 1, "customers"), short=True) == count
    assert json.loads(client.get("customers")) == [{**rows[0], "id": 1}, *rows[1:]]
