"""Generated Lua programs end the same way in a new state, in a long-used state and in another process.

    python -m tests.unit.lua.programs [FIRST_SEED [COUNT]]

Each program has a knob, ARGV[1], that takes it to the limit for memory, stack or instructions. Bisection
finds the two neighbouring values between which the outcome changes, and these are compared.
"""

import json
import os
import random
import re
import subprocess
import sys
from typing import NamedTuple

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, Interpreter, Limits
from respraft.resp.errors import ReplyError
from respraft.resp.replies import SetReply
from tests.unit.lua.host import FakeHost

LIMITS = Limits(work=150_000, memory_bytes=8 << 20, first_try_bytes=4 << 20)

LEVELS = (2, compat.FEATURE_LEVEL, 3, compat.FEATURE_LEVEL)

REPLIES = {
    "LIST": [b"element %d" % number for number in range(50)],
    "NESTED": [[b"a", [b"b", [b"c", 1]]], {b"name": b"value"}, SetReply([b"x", b"y"])],
    "LONG": b"long " * 2000,
    "DOUBLE": 1.25,
    "FAIL": ReplyError("ERR", "a long reason " * 20),
}

PRELUDE = """
local knob, t, all, marks = tonumber(ARGV[1]), {}, {}, {{}, {}, function() end, cjson.null, redis}
local function note(...) for i = 1, select('#', ...) do all[#all + 1] = tostring((select(i, ...))) end end
local function endless() return 1 + endless() end
"""

STATEMENTS = (
    "for i = 1, N do t[i * M % 31 + 1] = i end",
    "for i = 1, N do t['k' .. i * M] = i end",
    "for i = 1, N do t[i * M % 31 + 1] = nil t['k' .. i] = nil end",
    "t[N / 7], t[N % 2 == 0] = 1, 2",
    "for i, mark in ipairs(marks) do t[mark] = i end",
    "for i, mark in ipairs(marks) do t[mark] = nil end",
    "for i = 1, N do rawset(t, {}, nil) end",
    "setmetatable({}, {__newindex = t})[marks[1]] = N",
    "setmetatable(t, {__mode = 'kv'}) t.weak = {} collectgarbage() note(t.weak)",
    "table.insert(t, N) note(#t, table.remove(t), table.maxn(t))",
    "note(pcall(function() for key, value in pairs(t) do note(key, value) end end))",
    "note(pcall(next, t))",
    "note(pcall(cjson.encode, t))",
    "note(pcall(cmsgpack.pack, t))",
    "t = cmsgpack.unpack('\\131\\144\\192\\161a\\1\\144\\192')",
    "note(pcall(table.concat, t))",
    "for name in pairs(_G) do note(name) end",
    "note(redis.sha1hex(N .. #all))",
    "note(redis.call('SET', 'k' .. N, #all), redis.call('GET', 'k' .. M))",
    "note(#redis.call('LIST'), #redis.call('LONG'), redis.call('DOUBLE'))",
    "redis.setresp(3) note(pcall(cjson.encode, redis.call('NESTED')))",
    "note(redis.pcall('FAIL').err, pcall(redis.call, 'FAIL'))",
    "note(redis.pcall('DEL', ('x'):rep(150):byte(1, -1)).err)",
    "note(redis.acl_check_cmd('GET', 'k')) redis.log(0, N)",
    "note(('ab'):rep(N):gsub('(a)(.-)', '%2%1'))",
    "note(string.format('%s %5.2f', ('z'):rep(N * M), N / M):find('%d+'))",
    "note(loadstring('local a = ... return a .. N')('x'))",
    "note(math.random(1000), collectgarbage('count'))",
    "note(pcall(endless))",
    "note(xpcall(function() error({}) end, type))",
    "note(coroutine.resume(coroutine.create(function() return 1 end), unpack(t, 1, N * M)))",
    "local co = coroutine.wrap(function() note(coroutine.yield(redis.sha1hex(N))) end) note(co()) co(M)",
    "cjson.encode_max_depth(N) note(cjson.encode_max_depth())",
)

WRAPPERS = (
    "%s",
    "%s",
    "note(pcall(function() %s end))",
    "note(xpcall(function() %s end, function(message) return message end))",
    "note(coroutine.resume(coroutine.create(function() %s end)))",
)


class Pressure(NamedTuple):
    """A way to reach a limit. `body()` runs near it."""

    code: str
    low: int
    high: int


_FILL = "local block, blocks = ('m'):rep(20000), {} for i = 1, knob / 20000 do blocks[i] = block .. i end "
_DOWN = "local function down(n) if n == 0 then body() else down(n - 1) end end "

PRESSURES = (
    Pressure(_FILL + "local rest = block:sub(1, knob % 20000) body()", 3 << 20, 8 << 20),
    Pressure(_DOWN + "down(knob)", 16_300, 16_400),
    Pressure(_DOWN + "coroutine.wrap(function() down(knob) end)()", 16_300, 16_400),
    Pressure(
        "local function down(n) if n == 0 then body() else (''):gsub('', function() down(n - 1) end) end end "
        "down(knob)",
        170,
        202,
    ),
    Pressure("for i = 1, knob do end body()", 0, 200_000),
)


class Case(NamedTuple):
    """A program with a value of its knob."""

    seed: int
    code: str
    knob: int
    level: int


def generate(seed: int) -> tuple[str, Pressure]:
    """Return a program, and its way to a limit."""
    draw = random.Random(seed)
    lines = []
    for statement in draw.choices(STATEMENTS, k=draw.randint(2, 8)):
        lines.append(draw.choice(WRAPPERS) % _with_numbers(statement, draw))
    pressure = PRESSURES[seed % len(PRESSURES)]
    body = "\n".join(lines)
    return f"{PRELUDE}local function body()\n{body}\nend\n{pressure.code}\nreturn all", pressure


def _with_numbers(statement: str, draw: random.Random) -> str:
    numbers = {"N": draw.randint(1, 40), "M": draw.randint(1, 40)}
    return re.sub(r"\b[NM]\b", lambda found: str(numbers[found[0]]), statement)


def outcome(interpreter: Interpreter, case: Case) -> tuple[str, int, str]:
    """Run a case. Return its reply, its cost, and what it has written."""
    host = FakeHost(**REPLIES)
    interpreter.compat, interpreter.work_left = compat.at_level(case.level), COMMAND_WORK_MAX
    script = interpreter.compile(case.code.encode())
    try:
        reply = interpreter.run(script, [b"%d" % case.knob], 0, host, case.seed)
    except ReplyError as error:
        reply = error
        host.undo()
    return repr(reply), interpreter.work_left, repr(host.strings)


def _cases_at_the_limit(interpreter: Interpreter, seed: int) -> list[Case]:
    code, pressure = generate(seed)
    first = Case(seed, code, pressure.low, level=LEVELS[seed // len(PRESSURES) % len(LEVELS)])
    easy = outcome(interpreter, first)[0]
    low, high = pressure.low, pressure.high
    while high - low > 1:
        middle = (low + high) // 2
        if outcome(interpreter, first._replace(knob=middle))[0] == easy:
            low = middle
        else:
            high = middle
    return [first, first._replace(knob=low), first._replace(knob=high)]


def compare(first_seed: int, count: int) -> list[tuple[str, int, str]]:
    """Compare the outcomes of some programs. Return them."""
    used = Interpreter(LIMITS)
    cases = [
        case for seed in range(first_seed, first_seed + count) for case in _cases_at_the_limit(used, seed)
    ]
    other = subprocess.run(
        [sys.executable, "-m", __spec__.name, "-"],
        input=json.dumps(cases[::-1]),
        env={**os.environ, "PYTHONHASHSEED": str(first_seed + 1), "MALLOC_PERTURB_": "85"},
        capture_output=True,
        text=True,
        check=True,
    )
    outcomes = []
    for case, elsewhere in zip(cases, json.loads(other.stdout)[::-1], strict=True):
        new = outcome(Interpreter(LIMITS), case)
        assert outcome(used, case) == new, f"a used state differs: {case}"
        assert tuple(elsewhere) == new, f"another process differs: {case}"
        outcomes.append(new)
    return outcomes


def main(words: list[str]) -> None:
    """Compare many programs. With `-`, be the other process."""
    if words == ["-"]:
        interpreter = Interpreter(LIMITS)
        json.dump([outcome(interpreter, Case(*case)) for case in json.load(sys.stdin)], sys.stdout)
        return
    first_seed, count = [*map(int, words), *(0, 1000)[len(words) :]]
    for start in range(first_seed, first_seed + count, 50):
        done = min(50, first_seed + count - start)
        compare(start, done)
        sys.stdout.write(f"seeds {start} to {start + done - 1} agree\n")


if __name__ == "__main__":
    main(sys.argv[1:])
