"""Cache invalidation."""

import threading

import redis
from redis.cache import CacheConfig

from tests.compat.idioms.crowd import CLIENTS, PATIENCE_S, assert_same


def client_side_cache_ends_with_the_last_value(crowd):
    """CLIENT TRACKING tells a client what to drop: redis-py, redis/connection.py."""
    price, changes = crowd.key("price"), 5

    def work(client, _):
        options = client.get_connection_kwargs()
        address = {name: options[name] for name in ("host", "port", "db", "socket_timeout")}
        with redis.Redis(**address, protocol=3, cache_config=CacheConfig()) as cached:
            for _ in range(changes):
                cached.get(price)
                client.incr(price)
            crowd.wait(lambda: int(cached.get(price) or 0) == changes * CLIENTS, "the last value")

    crowd.each(work)


def cache_with_a_guard_key_never_keeps_an_old_value(crowd):
    """A value is cached unless an invalidation has deleted its guard: django-cacheops, cacheops/getset.py."""
    cached, guards, row, row_lock = crowd.key("cached"), crowd.key("guards"), [0], threading.Lock()
    invalidated = [0]
    fill = "if redis.call('SREM', KEYS[2], ARGV[1]) == 1 then redis.call('SET', KEYS[1], ARGV[2]) end"

    def write(client, _):
        for _ in range(10):
            with row_lock:
                version = row[0] = row[0] + 1
            client.delete(cached, guards)
            invalidated.append(version)

    def read(client, number):
        for _ in range(15):
            oldest, found = max(invalidated), client.get(cached)
            assert found is None or int(found) >= oldest, f"{found} is cached after the change to {oldest}"
            if found is None:
                client.sadd(guards, number)
                client.eval(fill, 2, cached, guards, number, row[0])

    crowd.together(write, read, read)
    assert crowd.client.get(cached) in (None, b"%d" % row[0])


def deleting_by_pattern_leaves_no_key_and_takes_no_other(crowd):
    """SCAN with MATCH, and DEL: django-redis, django_redis/client/default.py."""
    all_wrote = threading.Barrier(CLIENTS, timeout=PATIENCE_S)

    def work(client, number):
        pages = [crowd.key(f"{number}:page:{serial}") for serial in range(20)]
        client.mset(dict.fromkeys([*pages, crowd.key(f"{number}:session")], "text"))
        all_wrote.wait()
        assert sum(map(client.delete, client.scan_iter(crowd.key(f"{number}:page:*"), 50))) == len(pages)

    crowd.each(work)
    sessions = [crowd.key(f"{number}:session").encode() for number in range(CLIENTS)]
    assert_same(crowd.client.keys(crowd.key("*")), sessions)


def one_scan_with_a_huge_count_finds_all_keys(crowd):
    """It ignores the cursor: shalvah/DownloadThisVideo, src/services/factory.stats.js."""
    keys_each = 700
    crowd.each(
        lambda client, number: client.mset(
            {crowd.key(f"{number}:{serial}"): 1 for serial in range(keys_each)}
        )
    )
    for number in range(5):
        found = len(crowd.connect(number).scan(0, crowd.key("*"), 10_000_000)[1])
        assert found == keys_each * CLIENTS, f"{found} of {keys_each * CLIENTS} keys are found"


IDIOMS = (
    client_side_cache_ends_with_the_last_value,
    cache_with_a_guard_key_never_keeps_an_old_value,
    deleting_by_pattern_leaves_no_key_and_takes_no_other,
    one_scan_with_a_huge_count_finds_all_keys,
)
