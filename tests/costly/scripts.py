"""Finds sequences of commands, and functions of Lua, whose charge is too low for their time.

A first try ends when the charges of what it has done reach a limit, and is undone. Here a script repeats each
line of `scripts.txt` until its limit, on small and on large keys. Then a transaction runs some of the
commands that the script has called. Its time and charge show how long it would take until the limit.

Seconds are those of one core that has nothing else to do (`pace`). The modules must be compiled.
"""

import itertools
import random
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, TypeAlias

from benchmarks.table import markdown
from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import FIRST_TRY_BYTES_MAX, FIRST_TRY_COMMANDS_MAX
from respraft.engine.catalog.definition import Args
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.storage.state import RocksStateStore
from tests.costly.calls import is_chosen
from tests.support.long_commands import REFUSE_LONG_COMMANDS

CALLS: Final = Path(__file__).with_name("scripts.txt")

SECONDS_MAX: Final = {"script": 0.25, "transaction": 0.3}
"""How long a first try may take."""

LOOP_S: Final = 0.001
"""What the loop of `pace` takes on the idle host on which the weights were measured."""

TRIES: Final = 5
PAUSE_S: Final = 2
"""Measure so often what takes too long, and wait in between: other programs can slow a core down for seconds.
The shortest time counts."""

NOW_MS: Final = 1_700_000_000_000
SIZES: Final = {"small": 100, "large": 20_000}
"""Elements of the keys. Collections with few elements are stored in another form."""

REPEATED: Final = 200
"""How often a call is repeated, unless the limit comes first."""

FEW: Final = 200
"""Commands of the transaction that shows how many commands the limit allows."""

SHARE: Final = 0.1
"""How much of the limit the measured transaction uses. With less, work that is done once would count for too
much."""

SCRIPT: Final = """
local size, pattern, dump = unpack(ARGV)
local call = redis.pcall
local value, zeros, hash, list = 'value:' .. size, 'zeros:' .. size, 'hash:' .. size, 'list:' .. size
local set, sorted_set, places = 'set:' .. size, 'sorted_set:' .. size, 'places:' .. size
local stream, hyperloglog, sparse = 'stream:' .. size, 'hyperloglog', 'sparse'
local text, many, scores, fields = string.rep('x', 1000), {}, {}, {}
for i = 1, 1000 do many[i] = 'w' .. i end
for i = 1, 1000, 2 do scores[i], scores[i + 1] = i, 'w' .. i end
for i = 1, 999, 3 do fields[i], fields[i + 1], fields[i + 2] = 'get', 'u8', i end
local json, packed = cjson.encode(many), cmsgpack.pack(many)
for i = 1, %s do %s end
"""


_Weight: TypeAlias = tuple[float, tuple[float, ...]]


class Machine:
    """A keyspace with a small and a large key of each type."""

    def __init__(self, path: Path) -> None:
        self._store = RocksStateStore(path, write_buffer_bytes=64 << 20, block_cache_bytes=64 << 20)
        self.machine = KeyspaceMachine(self._store, lookup=lookup, rng=random.Random(0))
        self.machine.use_level(FEATURE_LEVEL)
        self._index = 0
        self.run(REFUSE_LONG_COMMANDS)  # The large keys need no worker then.
        for size, count in SIZES.items():
            for words in _keys(size.encode(), count):
                self.run(words)
        self.run([b"PFADD", b"hyperloglog", *[b"%d" % number for number in range(50_000)]])
        self.run([b"PFADD", b"sparse", *[b"%d" % number for number in range(500)]])
        self.run([b"MSET", *[b"key:%d" % (number // 2) for number in range(20_000)]])
        self.run([*REFUSE_LONG_COMMANDS[:-1], b"30000"])
        self.machine.flush()

    def run(self, args: Args) -> Reply:
        """Run a command in a log entry of its own."""
        self._index += 1
        [reply] = self.machine.apply(CommittedBatch(self._index, NOW_MS, [args]))
        self.machine.commit({})
        return reply

    def close(self) -> None:
        """Close the store."""
        self._store.close()

    def reset(self) -> None:
        """Take back all changes."""
        self.machine.restore(self._store)

    def measure(self, call: str, size: str) -> Iterator[tuple[float, str]]:
        """Yield how many seconds a call could take until the limit, and who calls."""
        self.reset()
        self.run(REFUSE_LONG_COMMANDS)  # A first try would not show its calls.
        dump = self.run([b"DUMP", b"hash:" + size.encode()])
        assert isinstance(dump, bytes)
        words = [b"0", size.encode(), b"*" + b"?" * 16_000 + b"x", dump]
        seen: list[tuple[int, Args]] = []
        self.machine.show_scripts(lambda database, args: seen.append((database, args)))
        self.run([b"EVAL", (SCRIPT % (REPEATED, call)).encode(), *words])
        self.machine.show_scripts(None)
        yield self._measure_script(call, words), "script"
        if seen:
            yield self._measure_transaction(seen), "transaction"

    def _measure_script(self, call: str, words: Args) -> float:
        """Return how many seconds a script may repeat a call."""
        self.reset()
        took_s, parts = self._weigh([b"EVAL", (SCRIPT % ("math.huge", call)).encode(), *words])
        assert parts == (1.0,), "it has reached a limit"
        return took_s

    def _measure_transaction(self, calls: list[tuple[int, Args]]) -> float:
        """Return how many seconds the largest transaction takes that repeats these calls."""
        count, part = FEW, 0.0
        while part < SHARE:
            transaction = list(itertools.islice(itertools.cycle(calls), count))
            self.reset()
            args = encode_transaction([args for _, args in transaction], [each for each, _ in transaction])
            took_s, parts = self._weigh(args)
            part = max(*parts, count / FIRST_TRY_COMMANDS_MAX)
            count = int(count / part * SHARE) + 1
        return took_s / part

    def _weigh(self, args: Args) -> _Weight:
        """Run a command. Return its seconds, and its part of each limit."""
        budget = self.machine._executor.budget
        before, began_s = pace(), time.thread_time()
        reply = self.run(args)
        took_s = (time.thread_time() - began_s) * 2 / (before + pace())
        if isinstance(reply, ReplyError | TooLong):
            assert isinstance(reply, TooLong) or "too much" in reply.text, reply.text
            return took_s, (1.0,)
        return took_s, (
            max(budget.work_used, budget.work_of_steps) / budget.work_max,
            budget.bytes_used / FIRST_TRY_BYTES_MAX,
            self.machine._keyspace.written_bytes / FIRST_TRY_BYTES_MAX,
        )


def pace() -> float:
    """Return how many times as long as usual everything takes now, because of other programs."""
    times = []
    for _ in range(2):
        began_s = time.thread_time()
        texts = {number & 255: b"%d" % number for number in range(10_000)}
        times.append(time.thread_time() - began_s)
        assert texts
    return min(times) / LOOP_S


def _keys(size: bytes, count: int) -> Iterator[Args]:
    numbers = range(count)
    members = [b"m%d" % number for number in numbers]
    yield [b"SET", b"value:" + size, b"\x7f" * (count * 40)]
    yield [b"SET", b"zeros:" + size, bytes(count * 40)]
    yield [b"HSET", b"hash:" + size, *[b"f%d" % (number // 2) for number in range(2 * count)]]
    yield [b"RPUSH", b"list:" + size, *[b"e%d" % number for number in numbers]]
    yield [b"SADD", b"set:" + size, *members]
    scored = [word for number in numbers for word in (b"%d" % number, members[number])]
    yield [b"ZADD", b"sorted_set:" + size, *scored]
    draws = random.Random(1)
    located: list[bytes] = []
    for member in members:
        located += b"%f" % draws.uniform(-180, 180), b"%f" % draws.uniform(-85, 85), member
    yield [b"GEOADD", b"places:" + size, *located]
    stream = b"stream:" + size
    for number in range(1, count // 10 + 10):
        yield [b"XADD", stream, b"%d-1" % number, b"field", b"value"]
    yield [b"XGROUP", b"CREATE", stream, b"g", b"0"]
    yield [b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"%d" % (count // 20), b"STREAMS", stream, b">"]


def calls() -> list[str]:
    """Return the lines of `scripts.txt`."""
    return [line for line in CALLS.read_text(encoding="ascii").splitlines() if line and line[0] != "#"]


def measure_all(only: str) -> bool:
    """Print the seconds of the lines with this text. Return whether none takes too long."""
    seconds: dict[tuple[str, str, str], float] = {}  # By kind, size and call.
    lines = list(itertools.product([call for call in calls() if is_chosen(only, call.lower())], SIZES))
    with tempfile.TemporaryDirectory() as directory:
        machine = Machine(Path(directory))
        for tries in range(TRIES):
            if tries and lines:
                time.sleep(PAUSE_S)
            for call, size in lines:
                for took_s, kind in machine.measure(call, size):
                    seconds[kind, size, call] = min(took_s, seconds.get((kind, size, call), took_s))
                    print(f"{took_s:.2f} {kind} {size} {call}", flush=True)
            slow = [(took_s, *each) for each, took_s in seconds.items() if took_s > SECONDS_MAX[each[0]]]
            lines = sorted({(call, size) for _, _, size, call in slow})
        machine.close()
    rows = [(f"{took_s:.2f}", kind, size, f"`{call}`") for took_s, kind, size, call in sorted(slow)[::-1]]
    allowed = " and ".join(f"{seconds} s for a {kind}" for kind, seconds in SECONDS_MAX.items())
    print(f"\nLonger than {allowed}:\n" + markdown([("s", "in a", "keys", "call"), *rows]))
    return not slow
