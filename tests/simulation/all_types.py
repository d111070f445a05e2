"""Random commands on values of all types, small and large.

The simulator checks that all nodes have the same state after them. The commands may fail, and nobody checks
their replies. `tests/support/elements.py` has commands whose replies are checked.

Each line of `LINES` is a command. `{member}` stands for a random choice from `WORDS["member"]`, and
`{member*20}` for twenty of them. To add a command, add a line. It takes the place of a few commands of a run,
and leaves all others as they are.
"""

import random
import zlib
from collections.abc import Sequence
from functools import cache
from typing import Final

from respraft.rdb.dump import seal
from respraft.rdb.values import encode_fields, encode_list, encode_sorted_set

DATABASES: Final = (2, 3)
"""The commands use these databases, because they also move and delete keys that belong to others."""

LINES: Final = """
SET {string} {number}
SET {string} {text} PX {ms}
SETNX {string} {text}
SETEX {string} 1 {text}
PSETEX {string} {ms} {text}
GETSET {string} {text}
GETDEL {string}
GETEX {string} PX {ms}
MSET {string} {text} {string} {number}
MSETNX {string} {text} {string} {number}
APPEND {string} {text}
SETRANGE {string} {number} {text}
INCR {string}
DECR {string}
INCRBY {string} {number}
DECRBY {string} {number}
INCRBYFLOAT {string} 0.1
INCREX {string} BYINT {number} PX {ms}
MSETEX 2 {string} {text} {string} {number} PX {ms}
DELEX {string} IFNE {text}
DELIFEQ {string} {text}

HSET {hash} {pair*15}
HSET {hash} {pair}
HMSET {hash} {pair*3}
HSETNX {hash} {pair}
HDEL {hash} {member*3}
HINCRBY {hash} {member} {number}
HINCRBYFLOAT {hash} {member} 0.1
HEXPIRE {hash} 1 FIELDS 1 {member}
HPEXPIRE {hash} {ms} FIELDS 5 {member*5}
HEXPIREAT {hash} {s_far} FIELDS 1 {member}
HPEXPIREAT {hash} {ms_far} FIELDS 1 {member}
HPERSIST {hash} FIELDS 5 {member*5}
HGETEX {hash} PX {ms} FIELDS 2 {member*2}
HSETEX {hash} PX {ms} FIELDS 3 {pair*3}
HGETDEL {hash} FIELDS 2 {member*2}
HGETALL {hash}
HRANDFIELD {hash} 3

RPUSH {list} {number*15}
LPUSH {list} {number}
RPUSH {list} {number}
LPUSHX {list} {number}
RPUSHX {list} {number}
LPOP {list} 3
RPOP {list}
LMPOP 2 {list} {list} RIGHT COUNT 3
LSET {list} {index} {number}
LINSERT {list} BEFORE {number} {number}
LREM {list} 2 {number}
LTRIM {list} 1 -2
RPOPLPUSH {list} {list}
LMOVE {list} {list} LEFT RIGHT
LINDEX {list} {index}
BLPOP {list} 1
BRPOP {list} 1
BLMPOP 1 2 {list} {list} LEFT
BRPOPLPUSH {list} {list} 1
BLMOVE {list} {list} LEFT LEFT 1

SADD {set} {number*15}
SADD {set} {member*15}
SADD {set} {member}
SREM {set} {number*3} {member*3}
SMOVE {set} {set} {member}
SPOP {set}
SPOP {set} 3
SRANDMEMBER {set} 3
SUNIONSTORE {set} {set} {set}
SINTERSTORE {set} {set} {set}
SDIFFSTORE {set} {set} {set}

ZADD {sorted} {scored*15}
ZADD {sorted} {scored}
ZADD {sorted} GT CH {scored*3}
ZINCRBY {sorted} {scored}
ZREM {sorted} {member*3}
ZPOPMIN {sorted}
ZPOPMAX {sorted} 2
ZMPOP 2 {sorted} {sorted} MIN COUNT 2
ZRANGESTORE {sorted} {sorted} 0 20
ZREMRANGEBYRANK {sorted} 3 5
ZREMRANGEBYSCORE {sorted} 10 12
ZREMRANGEBYLEX {sorted} [m1 [m2
ZUNIONSTORE {sorted} 2 {sorted} {set} WEIGHTS 1 2
ZINTERSTORE {sorted} 2 {sorted} {sorted} AGGREGATE MAX
ZDIFFSTORE {sorted} 2 {sorted} {sorted}
BZPOPMIN {sorted} 1
BZPOPMAX {sorted} 1
BZMPOP 1 2 {sorted} {sorted} MAX
ZRANK {sorted} {member}
ZRANDMEMBER {sorted} 3

GEOADD {sorted} 13.4 52.5 {member} 2.35 48.86 {member}
GEOSEARCHSTORE {sorted} {sorted} FROMLONLAT 13.4 52.5 BYRADIUS 500 km
GEORADIUS {sorted} 13.4 52.5 500 km STORE {sorted}
GEORADIUSBYMEMBER {sorted} {member} 2000 km STOREDIST {sorted}

SETBIT {bitmap} {offset} 1
SETBIT {bitmap} {offset} 0
BITOP XOR {bitmap} {bitmap} {bitmap}
BITFIELD {bitmap} INCRBY u8 {offset} {number}
BITCOUNT {bitmap}

PFADD {hyperloglog} {member*15}
PFADD {hyperloglog} {number}
PFMERGE {hyperloglog} {hyperloglog} {hyperloglog}
PFCOUNT {hyperloglog}

XADD {stream} 5-* {pair}
XADD {stream} 5-* {pair*2}
XADD {stream} MAXLEN ~ 20 5-* {pair}
XTRIM {stream} MAXLEN {number}
XDEL {stream} {id*3}
XSETID {stream} 5-100
XGROUP CREATE {stream} {group} 0 MKSTREAM
XGROUP CREATE {stream} {group} 0 MKSTREAM
XGROUP SETID {stream} {group} {id}
XGROUP DESTROY {stream} {group}
XGROUP CREATECONSUMER {stream} {group} {consumer}
XGROUP DELCONSUMER {stream} {group} {consumer}
XREADGROUP GROUP {group} {consumer} COUNT 10 STREAMS {stream} >
XREADGROUP GROUP {group} {consumer} STREAMS {stream} >
XACK {stream} {group} {id*5}
XCLAIM {stream} {group} {consumer} 0 {id*3}
XAUTOCLAIM {stream} {group} {consumer} 0 0 COUNT 5
XPENDING {stream} {group}
XNACK {stream} {group} FAIL IDS 3 {id*3}
XACKDEL {stream} {group} {references} IDS 3 {id*3}
XDELEX {stream} {references} IDS 3 {id*3}
XCFGSET {stream} IDMP-DURATION 1 IDMP-MAXSIZE 2
XIDMPRECORD {stream} {consumer} {member} {first_id}

JSON.SET {json} $ {document}
JSON.SET {json} . {document} NX
JSON.SET {json} {path} {value}
JSON.MSET {json} $ {document} {json} $.m1 {value}
JSON.MERGE {json} $ {document}
JSON.DEL {json} {path}
JSON.FORGET {json}
JSON.CLEAR {json} {path}
JSON.TOGGLE {json} $..*
JSON.NUMINCRBY {json} $..m2 0.1
JSON.NUMMULTBY {json} $..m2 {number}
JSON.STRAPPEND {json} $.m1 "x"
JSON.ARRAPPEND {json} {path} {value}
JSON.ARRINSERT {json} {path} 0 {value}
JSON.ARRPOP {json} {path}
JSON.ARRTRIM {json} {path} 1 2
JSON.GET {json} {path}
PEXPIRE {json} {ms}
COPY {json} {any} REPLACE
FT.CREATE {search} ON JSON SCHEMA $.m1 AS m1 TAG $..m2 AS m2 NUMERIC $.m1 AS m3 TEXT $.v AS v {vector}
FT.CREATE {search} PREFIX 1 h SCHEMA m1 TAG m2 NUMERIC m3 TEXT m4 AS v {vector}
FT.CREATE {search} SCHEMA m1 TAG m5 AS m2 NUMERIC m1 AS m3 TEXT
FT.ALIASADD alias {search}
FT.ALIASUPDATE alias {search}
FT.ALIASDEL alias
FT.DROPINDEX {search}
FT.DROPINDEX {search} DD
FT.SEARCH {search} {query}
RAFT.IF absent 0 FT.SEARCH {search} {query} SORTBY m2
RAFT.IF absent 0 FT.SEARCH {search} {near} PARAMS 2 v 1
RAFT.IF absent 0 FT.INFO {search}
RAFT.IF absent 0 FT.SEARCH {search} x|%xx%|1* WITHSCORES
RAFT.IF absent 0 FT.AGGREGATE {search} {query} GROUPBY 1 @m1 REDUCE AVG 1 m2 AS a APPLY log(@a) AS b
RAFT.IF absent 0 FT.HYBRID {search} SEARCH x VSIM @v $v PARAMS 2 v 1
FT.AGGREGATE {search} {query} LOAD 1 m3 SORTBY 1 @m2
FT.HYBRID {search} SEARCH {query} VSIM @v $v PARAMS 2 v 1

DEL {any}
UNLINK {any} {any}
RENAME {any} {any}
RENAMENX {any} {any}
COPY {any} {any} REPLACE
COPY {any} {any} DB {database}
MOVE {any} {database}
SWAPDB 2 3
FLUSHDB SYNC
EXPIRE {any} 1
PEXPIRE {any} {ms}
EXPIREAT {any} {s_far}
PEXPIREAT {any} {ms_far}
PERSIST {any}
RESTORE {any} {ms} {payload} REPLACE
RESTORE-ASKING {any} 0 {payload} REPLACE
SORT {list} STORE {list}
SORT {set} ALPHA DESC LIMIT 0 10 STORE {list}
RAFT.IF {string} 0 SET {string} {text}
RAFT.ONCE {consumer} {index} APPEND {string} {text}
RAFT.IMPORT BEGIN
RAFT.IMPORT RENEW {import}
RAFT.IMPORT RUN {import} SET {string} {text} PX {ms}
RAFT.IMPORT RUN {import} PEXPIRE {any} {ms}
RAFT.IMPORT END {import}
CONFIG SET hash-max-listpack-entries {index}
CONFIG SET stream-node-max-entries {index}
DISABLE {database} {disabled}
RAFT.IF absent 0 PFADD {hyperloglog} {member}
PUBLISH channel {text}
SPUBLISH channel {text}
TYPE {any}
SCAN 0
"""


def _numbered(text: str, count: int) -> list[str]:
    return [text % number for number in range(count)]


_KEYS: Final = {
    kind: [f"{kind}1", f"{kind}2"]
    for kind in ("string", "hash", "list", "set", "sorted", "bitmap", "hyperloglog", "stream")
}
WORDS: Final[dict[str, Sequence[str]]] = {
    **_KEYS,
    "any": [key for keys in _KEYS.values() for key in keys],
    "database": [str(database) for database in DATABASES],
    "number": _numbered("%d", 30),
    "index": _numbered("%d", 10),
    "offset": _numbered("%d000", 100),
    "member": _numbered("m%d", 30),
    "text": ["x", "x" * 10, "x" * 70],
    "pair": [f"m{number} {value}" for number in range(30) for value in ("1", "2", "x" * 70)],
    "scored": [f"{score} m{number}" for number in range(30) for score in (1, 2.5, 11)],
    "ms": ["1", "20", "200", "2000"],
    "s_far": ["4102444800"],
    "ms_far": ["4102444800123"],
    "id": _numbered("5-%d", 30),
    "first_id": _numbered("5-%d", 3),
    "references": ["KEEPREF", "DELREF", "ACKED"],
    "disabled": ["", "PFADD"],
    "import": ["<import>"],
    "group": ["g1", "g1", "g1", "g2"],
    "consumer": ["c1", "c2"],
    "json": ["json1", "json2"],
    "document": ['{"m1":"x","m2":1,"v":[1]}', '{"m1":["1","x"],"a":[{"m2":2.5},true]}', '{"m2":"x"}'],
    "path": ["$.m1", "$..m2", "$.a", "$.*", "$.a[?(@.m2>1)]"],
    "value": ['"1"', "2", "[]", "null"],
    "search": ["index1", "index2"],
    "vector": ["VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"],
    "query": ["*", "@m1:{1|x*}", "-@m2:[1]", "@m2>1@m3:x"],
    "near": ["<near>"],
    "payload": ["<hash>", "<list>", "<sorted>"],
}

_PAYLOADS: Final = {
    b"<hash>": seal(encode_fields([b"m1", b"1", b"m2", b"2"], packed=True)),
    b"<list>": seal(encode_list([b"%d" % number for number in range(20)])),
    b"<sorted>": seal(encode_sorted_set([(b"m%d" % number, 1.5) for number in range(20)], packed=False)),
    b"<near>": b"*=>[KNN 1 @v $v]",
}
"""What RESTORE reads, and a query. A line cannot have these bytes."""

Part = tuple[list[list[bytes]], int]
"""Choices, each of one or several arguments, and how many of them to draw."""


def _parts(line: str) -> list[Part]:
    parts: list[Part] = []
    for word in line.split():
        name, _, count = word.strip("{}").partition("*") if word[0] == "{" else ("", "", "")
        choices = [choice.encode().split() for choice in WORDS.get(name, [word])]
        parts.append(
            ([[_PAYLOADS.get(each, each) for each in choice] for choice in choices], int(count or 1))
        )
    return parts


COMMANDS: Final = [_parts(line) for line in LINES.split("\n") if line]

BEGIN_IMPORT: Final = (b"RAFT.IMPORT", b"BEGIN")

_SLOTS: Final = 1 << 13


class Workload:
    """Draws commands from a random stream of its own.

    A line has a slot that follows from its text, and a draw tries random slots until one has a line. So the
    other lines keep their draws when one is added.
    """

    def __init__(self, seed: str, lines: str = LINES) -> None:
        self.import_id = 0
        """What `{import}` stands for. The caller sets it to a reply to `BEGIN_IMPORT`."""
        self._rng = random.Random(seed)
        self._slots = _slots_of(lines)

    def draw(self) -> tuple[bytes, ...]:
        """Return the next command."""
        rng = random.Random(self._rng.getrandbits(64))
        while (slot := rng.randrange(_SLOTS)) not in self._slots:
            pass
        return draw_command(rng, self._slots[slot], self.import_id)


@cache
def _slots_of(lines: str) -> dict[int, list[Part]]:
    slots: dict[int, list[Part]] = {}
    for line in filter(None, lines.split("\n")):
        slot = zlib.crc32(line.encode()) % _SLOTS
        while slot in slots:
            slot = (slot + 1) % _SLOTS
        slots[slot] = _parts(line)
    return slots


def draw_command(
    rng: random.Random, parts: Sequence[Part] | None = None, import_id: int = 0
) -> tuple[bytes, ...]:
    """Return a random command, or a random one that consists of these parts."""
    parts = rng.choice(COMMANDS) if parts is None else parts
    words = [word for choices, count in parts for _ in range(count) for word in rng.choice(choices)]
    return tuple(b"%d" % import_id if word == b"<import>" else word for word in words)
