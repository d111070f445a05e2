"""Measures how long one log entry holds the event loop, where repeating a small call shows nothing.

    single     the largest calls of each command, for a user without long commands
    content    texts and numbers of growing length, whose cost depends on what they contain
    lengths    the calls of `lengths.py`, in a script and in a transaction
    upkeep     expiry and the building of indexes, which follow an entry

Seconds are those of `scripts.py`.
"""

import json
import random
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.catalog.definition import Args
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.storage.state import RocksStateStore
from tests.costly import data, lengths
from tests.costly.calls import Caller, commands, is_chosen
from tests.costly.scripts import NOW_MS, pace
from tests.support.long_commands import apply_entry

SECONDS_MAX: Final = {"single": 2.0, "content": 2.0, "lengths": 0.5, "upkeep": 0.25}
"""The manual promises that reads wait for 2 s at most. Upkeep has the time of a first try. A script has
less than half the work of a read."""

ARGUMENT_BYTES: Final = 64 << 20
REQUEST_BYTES: Final = 128 << 20
"""The default limits for clients."""

WORDS_MAX: Final = 16
"""So many words of a call are made long, one after the other."""

REPEATS_MAX: Final = 100
"""Calls of a transaction. With many more, their arguments alone would send it to a worker."""

WITHOUT_LONG: Final = [b"AS", b"short"]

TEXTS: Final = {
    "letters": "a ",
    "short terms": "12,",
    "different terms": "{n:x},",
    "one word": "a",
    "separators": ",",
    "escapes": "\\a",
    "backslashes": "\\\\ ",
    "Cyrillic": "Ж,",
    "emoji": "\U0001f600",
    "NUL": "\0",
    "quotes": '"[',
}
"""Each is repeated."""

NUMBERS: Final = {
    "small": "1",
    "long integer": "1" * 300,
    "above 64 bits": "2" * 20,
    "huge": "1.7e308",
    "subnormal": "5e-324",
    "near the least normal": "2.2250738585072011e-308",
    "halfway": "9007199254740993.0",
    "short and halfway": "1e23",
    "tiny and halfway": f"{5**1075}e-1075",
    "long fraction": "0." + "3" * 800,
}

Timed = tuple[float, str]


class Node:
    """A keyspace on disk, with a user who has no long commands."""

    def __init__(self, path: Path) -> None:
        self.store: Final = RocksStateStore(path, write_buffer_bytes=64 << 20, block_cache_bytes=64 << 20)
        self.store.allow_blob_files()
        self._machine = KeyspaceMachine(
            self.store, lookup=lookup, rng=random.Random(0), changed_bytes_max=1 << 40
        )
        self._machine.use_level(FEATURE_LEVEL)
        self._index, self._now_ms = 0, NOW_MS
        self._write([b"ACL", b"SETUSER", b"short", b"on nopass ~* &* +@all", b"-@long"])

    def load(self, calls: Iterable[Args]) -> None:
        """Replace all keys. Afterwards they are on disk only."""
        self._write([b"FLUSHALL"])
        for args in calls:
            self._write(args)
        self._machine.flush()
        self._machine.restore(self.store)

    def attempt(self, args: Args) -> tuple[float, Reply]:
        """Return the seconds and the reply of a command, and take it back."""
        replies: list[Reply] = []
        took_s = _seconds(
            lambda: replies.extend(self._machine.apply(CommittedBatch(self._index + 1, self._now_ms, [args])))
        )
        self._machine.restore(self.store)
        return took_s, replies[0]

    def longest_upkeep(self) -> float:
        """Let the TTLs end. Return the seconds of the longest of the first rounds of upkeep."""
        self._now_ms += data.TTL_MS
        longest_s = 0.0
        for count in (4096, 0) * 5:  # A round grows with the commands of its entry.
            self._index += 1
            self._machine.apply(CommittedBatch(self._index, self._now_ms, [[b"SET", b"other", b"1"]] * count))
            longest_s = max(longest_s, _seconds(partial(self._machine.expire, self._index, self._now_ms)))
            self._machine.commit({})
        return longest_s

    def _write(self, args: Args) -> None:
        self._index += 1
        [reply], _ = apply_entry(self._machine, self._index, self._now_ms, [args])
        assert not isinstance(reply, ReplyError), (data.brief(args), reply)


def single(node: Node, wanted: Callable[[str], bool]) -> Iterator[Timed]:
    """Make the repeated arguments of each command many, and then each argument long."""
    node.load([*data.libraries(100), *data.fill("large", 10_000), *data.indexed(2000)])
    for definition in commands():
        if not wanted(definition.full_name):
            continue
        draw = random.Random(definition.full_name)
        caller = Caller(definition, draw, [b"no payload"], many=1)
        options, found = list(caller.options()), []
        for repeats in (2000, 20_000, WRITE_WORK_MAX * 9 // 10) * 2:
            args = caller.call(draw.choice(options), draw.choice(caller.keys), repeats=repeats)
            if sum(map(len, args)) <= REQUEST_BYTES:
                found.append((node.attempt(WITHOUT_LONG + args)[0], data.brief(args)))
        plain, with_option = (
            caller.call(option, caller.keys[0], alone=True, repeats=1) for option in ((), options[-1])
        )
        places = {word: at for at, word in enumerate(plain) if at >= 2}  # Steps repeat their words.
        chosen = range(2, len(plain)) if len(plain) <= WORDS_MAX else list(places.values())[:WORDS_MAX]
        for args, at in [*[(plain, at) for at in chosen], (with_option, len(with_option) - 1)]:
            longer = [*args[:at], b"1" * ARGUMENT_BYTES, *args[at + 1 :]]
            found.append((node.attempt(WITHOUT_LONG + longer)[0], data.brief(longer)))
        yield max(found)


def content(node: Node, wanted: Callable[[str], bool]) -> Iterator[Timed]:
    """Let each content grow until its command is refused, or needs a worker."""
    node.load(
        _line(f"FT.CREATE {name} ON {on} PREFIX 1 {name} SCHEMA {source} AS f {kind}")
        for name, on, source, kind in (
            ("text", "HASH", "f", "TEXT"),
            ("tag", "HASH", "f", "TAG"),
            ("strings", "JSON", "$", "TEXT"),
            ("numbers", "JSON", "$[*]", "NUMERIC"),
        )
    )
    for contents, uses in ((TEXTS, _USES_OF_TEXTS), (NUMBERS, _USES_OF_NUMBERS)):
        for name, unit in contents.items():
            for use, call in uses.items():
                if wanted(f"{use} {name}".lower()):
                    yield max(_growing(node, partial(call, unit))), f"{use}: {name}"


def _growing(node: Node, call: Callable[[int], Args]) -> Iterator[float]:
    for user in ([], WITHOUT_LONG):
        count = 1000
        while sum(map(len, args := call(count))) <= ARGUMENT_BYTES:
            took_s, reply = node.attempt(user + args)
            yield took_s
            if isinstance(reply, ReplyError | TooLong) or took_s > SECONDS_MAX["content"]:
                break
            count *= 3


def _text(unit: str, count: int) -> bytes:
    return (
        "".join([unit.format(n=n) for n in range(count)]).encode() if "{" in unit else unit.encode() * count
    )


def _string(unit: str, count: int) -> bytes:
    return json.dumps(_text(unit, count).decode(), ensure_ascii=False).encode()


def _array(number: str, count: int) -> bytes:
    return b"[%b0]" % (f"{number},".encode() * count)


def _ending(line: str, last: Callable[[str, int], bytes]) -> Callable[[str, int], Args]:
    return lambda unit, count: [*_line(line), last(unit, count)]


def _looping(call: str) -> Callable[[str, int], Args]:
    return lambda number, count: [
        b"EVAL",
        f"local n = ARGV[1] for i = 1, {count} do {call} end".encode(),
        b"0",
        number.encode(),
    ]


_USES_OF_TEXTS: Final = {
    "TEXT": _ending("HSET text f", _text),
    "TAG": _ending("HSET tag f", _text),
    "JSON TEXT": _ending("JSON.SET strings $", _string),
    "FT.SEARCH": _ending("FT.SEARCH text", _text),
    "cjson": _ending("EVAL cjson.encode(cjson.decode(ARGV[1])) 0", _string),
}

_USES_OF_NUMBERS: Final = {
    "JSON": _ending("JSON.SET plain $", _array),
    "JSON NUMERIC": _ending("JSON.SET numbers $", _array),
    "cjson": _ending("EVAL cjson.encode(cjson.decode(ARGV[1])) 0", _array),
    "ZADD": lambda number, count: _line("ZADD z" + f" {number} m" * count),
    "ZSCORE": _looping("redis.pcall('ZINCRBY', i, n, 'm') redis.pcall('ZSCORE', i, 'm')"),
    "INCRBYFLOAT": _looping("redis.pcall('INCRBYFLOAT', i, n)"),
    "tostring": _looping("tostring(n + 0)"),
    "format": _looping("string.format('%.99f', n)"),
}


def long_operands(node: Node, wanted: Callable[[str], bool]) -> Iterator[Timed]:
    """Repeat each call until a limit: in a script without long commands, and in a transaction with them."""
    loop = [b"EVAL", b"while true do redis.pcall(unpack(ARGV)) end", b"0"]
    for case, lines in lengths.CASES.items():
        name = f"{lines[-1].split()[0]}: {case}"
        if not wanted(name.lower()):
            continue
        found = []
        for size in lengths.sizes_of(case):
            *preparation, call = lengths.commands_of(case, size)
            node.load(preparation)
            count = min(REPEATS_MAX, ARGUMENT_BYTES // sum(map(len, call)))
            for args in (WITHOUT_LONG + loop + call, encode_transaction([call] * count, [0] * count)):
                found.append((node.attempt(args)[0], f"{name}, {size} bytes"))
            if max(found)[0] > SECONDS_MAX["lengths"]:
                break
        yield max(found)


def upkeep(node: Node, wanted: Callable[[str], bool]) -> Iterator[Timed]:
    """Let each kind of hash be indexed, expire, and lose a field."""
    large = random.Random(0).randbytes(10 << 20)
    kinds = {name: (3, 2, b"", b"f", _text(unit, 20_000)) for name, unit in TEXTS.items()} | {
        # Hashes, indexes, the end of a key, a field and its value.
        "many articles": (300, 1, b"", b"f", _text("{n:x},", 800)),
        "books": (3, 2, b"", b"f", _text("жук,", 700_000)),
        "many terms": (3, 2, b"", b"f", _text("{n:x},", 20_000)),
        "many indexes": (3, 32, b"", b"f", _text("{n:x},", 3000)),
        "large values": (40, 2, b"", b"f", large),
        "long keys": (200, 1, large[: 1 << 20], b"f", b"a"),
        "long fields": (200, 0, b"", large[: 1 << 20], b"a"),
    }
    for name, (count, indexes, end, field, value) in kinds.items():
        keys, ttl = [b"%d%b" % (number, end) for number in range(count)], b"%d" % data.TTL_MS
        writes = [[b"HSET", key, field, value, b"lock", b"1"] for key in keys]
        creates = [
            _line(f"AS short FT.CREATE {n} SCHEMA f {'TAG' if n % 2 else 'TEXT'}") for n in range(indexes)
        ]
        for what, calls in {
            "build": writes + creates,
            "keys expire": creates + writes + [[b"PEXPIRE", key, ttl] for key in keys],
            "fields expire": creates
            + writes
            + [
                [b"HPEXPIRE", key, ttl, b"FIELDS", b"1", (b"lock", field)[at % 2]]
                for at, key in enumerate(keys)
            ],
        }.items():
            if wanted(f"{what} {name}".lower()):
                node.load(calls)
                yield node.longest_upkeep(), f"{what}: {name}"


PARTS: Final = {"single": single, "content": content, "lengths": long_operands, "upkeep": upkeep}


def measure_all(part: str, only: str) -> bool:
    """Print the seconds of the cases with one of these texts. Return whether none takes too long."""
    slow = []
    with tempfile.TemporaryDirectory() as directory:
        node = Node(Path(directory))
        for took_s, case in PARTS[part](node, partial(is_chosen, only)):
            print(line := f"{took_s:.2f} {part} {case}", flush=True)
            slow += [line] * (took_s > SECONDS_MAX[part])
        node.store.close()
    print(f"\nLonger than {SECONDS_MAX[part]} s:", *slow or ["nothing"], sep="\n")
    return not slow


def _seconds(work: Callable[[], object]) -> float:
    before, began_s = pace(), time.thread_time()
    work()
    return (time.thread_time() - began_s) * 2 / (before + pace())


def _line(text: str) -> Args:
    return text.encode().split()
