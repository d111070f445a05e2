"""django-redis: the cache of Django, with counters and locks."""

from concurrent.futures import ThreadPoolExecutor

import django.conf
from django.core.cache import caches

from tests.compat.applications.trial import Trial

CHANGES = 200


def test_no_change_of_the_cache_is_lost(trial: Trial) -> None:
    options = {"CLIENT_CLASS": "django_redis.client.DefaultClient"}
    servers = {
        name: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url, "OPTIONS": options}
        for name, url in zip(("default", "other"), trial.urls, strict=False)
    }
    django.conf.settings.configure(CACHES=servers)
    here, there = caches["default"], caches["other"]
    here.set("count", 0, timeout=None)

    def change(number: int) -> None:
        if number == CHANGES // 2:
            trial.kill_leader()
        caches["default" if number % 2 else "other"].incr("count")
        with caches["default"].lock("lock", timeout=60):
            there.set("list", [*here.get("list", []), number], timeout=60)

    with ThreadPoolExecutor(4) as clients:
        list(clients.map(change, range(CHANGES)))
    assert here.get("count") == CHANGES
    assert sorted(here.get("list")) == list(range(CHANGES))
    assert there.ttl("list") > 0
    assert here.keys("*") == ["count", "list"]
    assert there.delete_pattern("*") == 2
    assert here.get("count") is None
