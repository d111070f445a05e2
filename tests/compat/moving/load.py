"""Writes all types to a server, and renews short TTLs of keys and hash fields."""

import random
from collections.abc import Iterator
from typing import Any, Final

from respraft.net.client import Connection, ServerError, packed
from tests.compat.moving.contents import ask_all
from tests.integration.eventually import eventually

SESSIONS: Final = 5
DAY_MS: Final = 86_400_000
DATABASES: Final = (0, 0, 0, 5)

_FILL: Final = """
for n = tonumber(ARGV[1]), ARGV[2] - 1 do
  local key, kind = 'key:' .. n, n % 20
  if kind == 0 then redis.call('RPUSH', key, n, 'b', 'c')
  elseif kind == 1 then redis.call('SADD', key, n, 1, n % 3 == 0 and 'c' or 2)
  elseif kind == 2 then redis.call('ZADD', key, n / 7, 'a', -n, 'b')
  elseif kind == 3 then redis.call('XADD', key, '*', 'field', n)
  elseif kind < 8 then redis.call('HSET', key, 'name', 'user ' .. n, 'visits', n)
  else redis.call('SET', key, string.rep(redis.sha1hex(n), 2)) end
  if n % 3 == 0 then redis.call('PEXPIRE', key, 86400000 + n) end
end
"""

_WRITES: Final = """
SET text:{k} {n}
SET text:{k} {n} EX 5000
SET text:{k} {n} KEEPTTL
GETEX text:{k} PERSIST
APPEND text:{k} {n}
SETRANGE text:{k} {k} x
MSET text:{k} 1 text:{j} 2
INCRBYFLOAT number:{k} 0.25
SETBIT bits:{k} {n} 1
BITOP XOR bits:{k} bits:{j} text:{j}
PFADD unique:{k} {n}
PFMERGE unique:{k} unique:{j}
PFCOUNT unique:{k}
RPUSH list:{k} {n} {j} x
LMOVE list:{k} list:{j} LEFT RIGHT
LREM list:{k} 1 x
RPOP list:{k}
SADD set:{k} {n} {j}
SPOP set:{k}
SUNIONSTORE set:{k} set:{k} set:{j}
HSET hash:{k} {n} {j}
HINCRBYFLOAT hash:{k} sum 1.5
HDEL hash:{k} {n}
ZADD zset:{k} {n}.1 {n}
ZINCRBY zset:{k} 0.1 {j}
ZPOPMIN zset:{k}
GEOADD places:{k} {k}.5 {j}.25 {n}
XADD stream:{k} * field {n}
XADD stream:{k} MAXLEN 20 * field {n}
XGROUP CREATE stream:{k} group 0 MKSTREAM
XREADGROUP GROUP group reader{j} COUNT 2 STREAMS stream:{k} >
XAUTOCLAIM stream:{k} group reader{k} 0 0 COUNT 1
XGROUP DELCONSUMER stream:{k} group reader{j}
EXPIRE list:{k} 5000
COPY hash:{k} hash:{j} REPLACE
RENAME zset:{k} zset:{j}
MOVE set:{k} 7
DEL key:{n}
SET short:{n} 1 PX {ttl}
INCR short:{n}
EVAL redis.call('INCR',KEYS[1]);redis.call('LPUSH',KEYS[2],ARGV[1]) 2 count:{k} list:{j} {n}
HPEXPIRE hash:{k} {ttl} FIELDS 1 {n}
HEXPIRE hash:{k} 5000 FIELDS 1 sum
HPERSIST hash:{k} FIELDS 1 sum
HSETEX hash:{k} PX {ttl} FIELDS 1 {n} 1
HSETEX hash:{k} FIELDS 1 {n} 1 EX 5000
HEXPIRE hash:{k} 6000 FIELDS 1 sum XX
HEXPIRE hash:{k} 7000 XX GT FIELDS 1 sum
HGETDEL hash:{k} FIELDS 1 {n}
MSETEX 2 text:{k} 1 text:{j} 2 EX 5000
INCREX count:{k} EX 5000
XADD stream:{k} IDMP producer {n} * field {n}
""".strip().split("\n")
"""A server refuses those that it does not know."""


class Load:
    def __init__(self, source: Connection, ttl_ms: int, seed: int) -> None:
        """Prepare a load whose sessions live for `ttl_ms` after each `step`."""
        self.executed = 0
        self._source = source
        self._ttl_ms = ttl_ms
        self._chance = random.Random(seed)

    def fill(self, keys: int) -> None:
        """Write small keys of all types, and a large one of each. A third have a TTL."""
        for start in range(0, keys, 10_000):
            self._source.demand("EVAL", _FILL, 0, start, min(keys, start + 10_000))
        for start in range(0, max(keys // 20, 1500), 500):
            numbers = range(start, start + 500)
            pairs = [number for each in numbers for number in (each, each)]
            commands: list[list[Any]] = [["RPUSH", "list:0", *numbers], ["SADD", "large:set", *numbers]]
            commands += [["HSET", "large:hash", *pairs], ["ZADD", "large:zset", *pairs]]
            ask_all(self._source, commands + [["XADD", "large:stream", "*", "f", each] for each in numbers])
        code = "#!lua name=library\nredis.register_function('one', function() return 1 end)"
        self._source.demand("FUNCTION", "LOAD", code)

    def step(self, writes: int) -> None:
        """Renew the sessions, and send some random writes."""
        lines = [*self._renewals(self._ttl_ms), f"SELECT {self._chance.choice(DATABASES)}"]
        for line in self._chance.choices(_WRITES, k=writes):
            k, j, n = (self._chance.randrange(end) for end in (5, 5, 100))
            lines.append(line.format(k=k, j=j, n=n, ttl=self._ttl_ms))
        self._send([*lines, "SELECT 0"])

    def mark(self) -> int:
        """Count up the key `marks`, which shows how far a copy has come."""
        return int(self._source.demand("INCR", "marks"))

    def begin_timer(self) -> None:
        """`has_timer_ended` is true when the short TTLs that are set by now have ended."""
        self._source.demand("SET", "timer", 1, "PX", self._ttl_ms + 1)

    def has_timer_ended(self) -> bool:
        return not self._source.demand("EXISTS", "timer")

    def end(self) -> None:
        """Leave no key or field that expires during a comparison."""
        self._send(list(self._renewals(DAY_MS)))
        self.begin_timer()
        eventually(self.has_timer_ended)

    def _renewals(self, ttl_ms: int) -> Iterator[str]:
        """A session that the copy has lost comes back with another count."""
        for number in range(SESSIONS):
            yield f"HINCRBY session:{number} requests 1"
            yield f"PEXPIRE session:{number} {ttl_ms}"
        for key in ("fields", "large:hash"):
            yield f"HINCRBY {key} requests 1"
            yield f"HPEXPIRE {key} {ttl_ms} FIELDS 1 requests"

    def _send(self, lines: list[str]) -> None:
        self._source.send([packed(line.split(" ")) for line in lines])
        self.executed += sum([not isinstance(self._source.reply(), ServerError) for _ in lines])
