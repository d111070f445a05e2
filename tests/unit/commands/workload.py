"""A seeded workload over all commands of the compiled modules. As a program, it prints its transcript.

Numbers are those at which compiled code changes its representation: 2^30, 2^53, 2^62 and 2^63.
"""

import hashlib
import random
import sys
from collections.abc import Iterator

from respraft import version
from respraft.commands.registry import lookup
from respraft.engine.calls import by_columns
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.replies import RESP2, RESP3, encode_all
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS, entry_left
from tests.unit.commands.templates import expand

EDGES = [sign * (1 << bits) + step for bits in (30, 53, 62, 63) for sign in (1, -1) for step in (-1, 0, 1)]
SCRIPT = "return{redis.pcall(unpack(ARGV)),math.random(9),0.5}"
PARTS = {
    "k": ["a", "a", "b", "b", "c", "other"],
    "n": ["0|1|2|3|5|150"] * 3 + ["-1|-2|-3|-150"] * 2 + ["|".join(map(str, EDGES)), "01|+1|-0|1.0|x|''"],
    "count": ["1|2|3|40"] * 4 + ["<n>"],
    "f": ["<n>", "1|2|3", "0.1|-2.5|1e23|1e-320|1e308|123456.78901234567|0x1p-4", "inf|-inf|nan|1e999|1_0"],
    "v": ["x|y|z|''", "x|y|z", "<n>", "v" * 70, "w" * 5000],
    "m": ["x|y|z|''|m7|m150"],
    "many": [" ".join(f"{number % 50} m{number}" for number in range(count)) for count in (8, 70, 300)],
    "ttl": ["", "", "EX|PX|EXAT|PXAT <n>", "PX 500", "KEEPTTL|PERSIST"],
    "bit": ["0|7|8|32767|32768|40000|99999"] * 4 + ["-1|4294967296|9223372036854775807|x|#1"],
    "side": ["LEFT|RIGHT|left"],
    "wait": ["0|0.5|<f>"],
    "score": ["<f>", "(1|(20|(x|-inf|+inf|-inf|+inf|20"],
    "lex": ["-|+|-|+|[m2|(m5|[|(|x|''"],
    "limit": ["", "LIMIT <n> <n>"],
    "id": ["-|+|0|5|7-1|(7-1|x|18446744073709551615-18446744073709551615", "<n>"],
    "trim": ["MAXLEN ~|=| <count>", "MINID ~| <id>", "MAXLEN ~ 3 LIMIT <n>"],
    "match": ["", "MATCH *|m1*|[a-c]|\\ COUNT <count>"],
    "sha": [hashlib.sha1(SCRIPT.encode()).hexdigest()],
    "call": ["GET|INCR|DEL|TTL <k>", "ZADD <k> <f> <m>", "ZSCORE|HGET <k> <m>", "ZRANGE <k> 0 3 WITHSCORES"],
}
ANY_TYPE = [
    "DEL|UNLINK|EXISTS|TOUCH <k> <k>",
    "TYPE|PERSIST|TTL|PTTL|EXPIRETIME|PEXPIRETIME <k>",
    "RENAME|RENAMENX|COPY <k> <k>",
    "COPY <k> <k> REPLACE| DB <n>",
    "EXPIRE|PEXPIRE|EXPIREAT|PEXPIREAT <k> <n> NX|XX|GT|LT|||x",
    "SADD other x",
]
TEMPLATES = {
    "strings": [
        "SET <k> <v> NX|XX|GET||| <ttl>",
        "SET|SETNX|GETSET|APPEND <k> <v>",
        "SETEX|PSETEX <k> <count> <v>",
        "GET|GETDEL|STRLEN|INCR|DECR <k>",
        "GETEX <k> <ttl>",
        "MGET <k> <k>",
        "MSET|MSETNX <k> <v> <k> <v>",
        "MSETEX 1|<n> <k> <v> NX|XX| <ttl>",
        "GETRANGE|SUBSTR <k> <n> <n>",
        "SETRANGE <k> 0|3|6000|-1|9223372036854775807 <v>",
        "SETBIT <k> <bit> 0|1|1|1|2",
        "GETBIT <k> <bit>|<n>",
        "INCRBY|DECRBY <k> <n>",
        "INCRBYFLOAT <k> <f>",
        "LCS <k> <k> LEN|IDX||IDX WITHMATCHLEN|",
    ],
    "hashes": [
        "HSET|HMSET|HSETNX <k> <m> <v>",
        "HSET <k> <many>",
        "HGET|HSTRLEN|HEXISTS|HDEL <k> <m>",
        "HMGET|HDEL <k> <many>",
        "HLEN|HGETALL|HKEYS|HVALS|HRANDFIELD <k>",
        "HINCRBY <k> <m> <n>",
        "HINCRBYFLOAT <k> <m> <f>",
        "HPEXPIRE <k> 20|900 FIELDS 1 <m>",
        "HSCAN <k> 0|<n> <match> NOVALUES|",
        "HRANDFIELD <k> <n> WITHVALUES|",
    ],
    "lists": [
        "LPUSH|RPUSH|LPUSHX|RPUSHX <k> <v>|<many>",
        "LPUSH|RPUSH <k> <v>|<many>",
        "LPOP|RPOP <k> <count>|",
        "LMPOP 2|<n> <k> <k> <side> COUNT <count>",
        "BLMPOP <wait> 1 <k> <side>",
        "BLPOP|BRPOP <k> <k> <wait>",
        "LLEN <k>",
        "LINDEX <k> <n>",
        "LRANGE|LTRIM <k> <n> <n>",
        "LPOS <k> <m> RANK|COUNT|MAXLEN <n>",
        "LSET|LREM <k> <n> <m>|<v>",
        "LINSERT <k> BEFORE|AFTER <m> <v>",
        "RPOPLPUSH <k> <k>",
        "BRPOPLPUSH <k> <k> <wait>",
        "LMOVE <k> <k> <side> <side>",
        "BLMOVE <k> <k> <side> <side> <wait>",
    ],
    "sorted sets": [
        "ZADD <k> NX|XX|GT|LT|| CH|INCR|| <f> <m>",
        *["ZADD <k> <many>"] * 2,
        "ZINCRBY <k> <f> <m>",
        "ZREM|ZMSCORE <k> <m>|<many>",
        "ZSCORE|ZRANK|ZREVRANK <k> <m> WITHSCORE||",
        "ZCARD|ZPOPMIN|ZPOPMAX|ZRANDMEMBER <k> <count>|",
        "ZMPOP 1 <k> MIN|MAX COUNT <count>",
        "BZMPOP <wait> 1 <k> MIN|MAX",
        "BZPOPMIN|BZPOPMAX <k> <wait>",
        "ZRANDMEMBER <k> <n> WITHSCORES",
        "ZSCAN <k> 0|<n> <match> NOSCORES|",
        "ZRANGE|ZREVRANGE|ZREMRANGEBYRANK <k> <n> <n> WITHSCORES||",
        "ZRANGEBYSCORE|ZREVRANGEBYSCORE <k> <score> <score> WITHSCORES| <limit>",
        "ZRANGEBYLEX|ZREVRANGEBYLEX <k> <lex> <lex> <limit>",
        "ZRANGESTORE <k> <k> <score> <score> BYSCORE REV| <limit>",
        "ZCOUNT|ZREMRANGEBYSCORE <k> <score> <score>",
        "ZLEXCOUNT|ZREMRANGEBYLEX <k> <lex> <lex>",
    ],
    "streams": [
        *["XADD <k> <trim>|NOMKSTREAM|| *|*|7-*|<id> <m> <v>"] * 4,
        "XADD <k> IDMPAUTO p * <m> <v>",
        "XTRIM <k> <trim>",
        "XDEL|XSETID <k> <id>",
        "XLEN <k>",
        "XRANGE|XREVRANGE <k> -|+|<id> -|+|<id> COUNT <count>",
    ],
    "scripts and databases": [
        f"EVAL|EVAL_RO {SCRIPT} 0|0|<n> <call>",
        "EVALSHA|EVALSHA_RO <sha> 0 <call>",
        f"SCRIPT LOAD {SCRIPT}",
        "SCRIPT EXISTS|SHOW <sha>",
        "SCRIPT FLUSH|HELP",
        "MSET a 1 b 2 m1 3",
        "RANDOMKEY|DBSIZE|FLUSHDB|FLUSHALL",
        "KEYS *|m*|[a-b]",
        "SCAN 0|<n> <match>",
    ],
}
ENTRIES = 400
"""Of each group of commands."""


def entries(level: int) -> Iterator[list[list[bytes]]]:
    """Yield the commands of each entry. Some entries have enough of one command for a batch."""
    rng = random.Random(level)
    if level >= 3:
        yield [REFUSE_LONG_COMMANDS]
    for templates in TEMPLATES.values():
        yield [[b"FLUSHALL"]]
        yield [[b"SET", b"lock%d" % number, b"v", b"NX", b"PX", b"900"] for number in range(5)]
        for template in rng.choices(templates * 3 + ANY_TYPE, k=ENTRIES):
            words = expand(rng, template, PARTS).split()
            args = [b"" if word == "''" else word.encode() for word in words]
            yield [args] * (5 if rng.random() < 0.1 else 1)


def transcript(level: int) -> Iterator[str]:
    """Yield a line for each entry: its replies, effects and charges. Now and then, a digest of all rows."""
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
    machine.use_level(level)
    machine.want_effects(ALL_EFFECTS)
    for index, commands in enumerate(entries(level), 1):
        time_ms = 1_700_000_000_000 + 7 * index
        replies = machine.apply(CommittedBatch(index, time_ms, by_columns(commands)))
        charges = entry_left(machine._executor.budget), machine._keyspace.written_bytes
        machine.expire(index, time_ms)
        results = encode_all(replies, RESP2), encode_all(replies, RESP3), machine.commit({})
        rows = machine.digest().hex() if index % 20 == 0 else machine._keyspace.flusher.checksum_of_changes()
        whole = hashlib.sha1(repr(results).encode()).hexdigest()
        yield f"{b' '.join(commands[0])[:80]!r} {results[0][:60]!r} {whole} {charges} {rows}"
    yield f"{machine.meter.internal_errors} internal errors"


if __name__ == "__main__":
    sys.stdout.write("\n".join([version.kind(), *transcript(2), *transcript(3)]))
