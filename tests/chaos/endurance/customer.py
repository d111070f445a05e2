"""The load that both kinds of cluster get."""

import random

CLIENTS = 8
KEPT = 300
"""Elements of each collection, so that it has rows."""

NAMES = ("count", "list", "sorted", "hash", "set", "stream", "document")
WRITE = f"""
    local n = redis.call('INCR', KEYS[1])
    redis.call('RPUSH', KEYS[2], n) redis.call('LTRIM', KEYS[2], -{KEPT}, -1)
    redis.call('ZADD', KEYS[3], n, n) redis.call('ZREM', KEYS[3], n - {KEPT})
    redis.call('HSET', KEYS[4], n, ARGV[1]) redis.call('HDEL', KEYS[4], n - {KEPT})
    redis.call('SADD', KEYS[5], 'm' .. n) redis.call('SREM', KEYS[5], 'm' .. n - {KEPT})
    redis.call('XADD', KEYS[6], 'MAXLEN', {KEPT}, n .. '-0', 'job', ARGV[1])
    redis.call('JSON.SET', KEYS[7], '$', '[' .. n .. ']')
    return n"""


class Customer:
    """Counts in values of all types. A subclass says how a request reaches `nodes`, a list of clients."""

    def __init__(self, number, seed):
        self.tag = f"{{customer{number}}}"
        self.count = 0
        self._keys = [self.tag + name for name in NAMES]
        self._rng = random.Random(f"{seed} {number}")

    def work(self, nodes, rate, over):
        while not over.wait(self._rng.expovariate(rate)):
            self._step(nodes)
            if self.count % 50 == 0:
                self.check(nodes)

    def check(self, nodes):
        count, listed, ordered, fields, members, stream, document = self._keys
        kept = [b"%d" % number for number in range(max(0, self.count - KEPT) + 1, self.count + 1)]
        self._expect(nodes, kept[-1], "GET", count)
        self._expect(nodes, kept, "LRANGE", listed, 0, -1)
        self._expect(nodes, kept, "ZRANGE", ordered, 0, -1)
        self._expect(nodes, len(kept), "HLEN", fields)
        self._expect(nodes, {b"m" + each for each in kept}, "SMEMBERS", members)
        self._expect(nodes, len(kept), "XLEN", stream)
        self._expect(nodes, b"[%d]" % self.count, "JSON.GET", document)

    def _step(self, nodes):
        self.count += 1
        value, session = self._rng.randbytes(200), f"{self.tag}session:{self.count}"
        self._expect(nodes, self.count, "EVAL", WRITE, len(NAMES), *self._keys, value)
        self._expect(nodes, True, "SET", session, value, "EX", 30)
        self._expect(nodes, value, "HGET", self.tag + "hash", self.count)

    def _expect(self, nodes, expected, *words):
        reply = self._ask(nodes, words)
        assert reply == expected, f"{words[:3]} gives {reply!r:.300}, and not {expected!r:.300}"

    def _ask(self, nodes, words):
        raise NotImplementedError
