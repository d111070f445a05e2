"""From feature level 4, a script pays for each step whose time grows with its operands."""

from itertools import product

import pytest

from respraft import compat
from respraft.lua.interpreter import JUMPS_MAX, LONG_TOKENS_MAX, Interpreter
from respraft.resp.errors import ReplyError
from tests.unit.commands.redis_server import REFERENCE
from tests.unit.engine.test_long_limits import Node, script, words
from tests.unit.lua.costly import Step, run_step, steps
from tests.unit.lua.host import run
from tests.unit.lua.test_versions import compare

SLOW_STEPS = [step for step in steps() if step.too_many]

TOKEN_FORMS = ["'\\'%032d'", '"--%032d"', "[=[]]%032d]=]", "{a%032d = 1}"]
LONG_TOKENS = [TOKEN_FORMS[number % 4] % number for number in range(LONG_TOKENS_MAX + 1)]

OPERANDS = """
local calls, text, number, none, plain = {}, 'a', 1.5, nil, {}
local function joining(result)
    return setmetatable({}, {__concat = function(left, right)
        calls[#calls + 1] = tostring(left) .. ',' .. tostring(right)
        return result or {}
    end})
end
local to_text, to_table = joining('b'), joining()
"""

CALLS = [
    "local none, text = nil, 'a' return none .. text .. text",
    "local none, text = nil, 'a' return text .. none .. text .. text",
    "local none, text = nil, 'a' return text .. text .. none",
    "local t = {} t[1] = nil return 'a' .. t.name .. 'b' .. 'c'",
    "return nil .. nil .. 'a' .. 'b'",
    "return (ARGV[1] or 'a') .. (KEYS and {} or 'b') .. 'c' .. 'd'",
    "local t t.name = nil",
    "local t, v = {a = 1, b = 2}, false t.a = v v = nil t.b = v return {t.a == false, t.b == nil}",
    "local function f(...) return 1, 2, 3, ... end return {f(f(4))}",
    "return {math.max(1, '7', 3, 4, 5, 6, 2, 1, 0), math.min(2, 1)}",
    "return math.max()",
    "return math.min(1, {})",
    "return {('abcabc'):find('b.-c', -0.5)}",
    "return {('abcabc'):find('b.-.-.-c', -2.5)}",
    "local t = {} for m in ('^a^b'):gmatch('^.') do t[#t + 1] = m end return t",
    "return ('a'):gmatch()",
    "return {('abc'):gsub('%w', ('%0-'):rep(20), 2)}",
    "return {('abc'):gsub('%w', {a = 1, b = false})}",
    "return {('abc'):gsub('%w', function(c) if c == 'b' then return 'x', 'y' end end)}",
    "return ('a'):gsub('a', ('%2'):rep(20))",
    "return string.format(('%d'):rep(9), 1, 2, 3, 4, 5, 6, 7, 8, {})",
    "return table.concat({1, 2, 3}, ',', 2)",
    "return table.concat({1, {}})",
    "local t = {1, 2} table.insert(t, 0, 5) table.insert(t, 9, 6) return {t[0], t[9], table.remove(t, 2)}",
]


@pytest.mark.slow
@pytest.mark.parametrize("step", SLOW_STEPS, ids=[f"{step.before[:60]} {step.body}" for step in SLOW_STEPS])
def test_a_slow_step_soon_reaches_the_limit(step: Step) -> None:
    with pytest.raises(ReplyError, match="too much work"):
        run_step(Interpreter(), step, str(step.too_many))


@pytest.mark.parametrize(
    "code",
    [
        "local t = {} for i = 1, 10000 do t['j' .. i .. ':'] = i end for k in pairs(t) do t[k] = nil end",
        "local q = {} for i = 1, 10000 do q[i], q[i - 100] = i, nil end",
        "local t = {} for i = 1, 3000 do t[i] = i end while #t > 0 do table.remove(t, 1) end",
        "local t = {} for i = 1, 7000 do t[i] = i end for i = 1, 10 do math.max(unpack(t)) end",
        "local t = {} for i = 1, 10000 do t[-i] = i end cmsgpack.unpack(cmsgpack.pack(t))",
    ],
)
def test_ordinary_work_with_large_tables_stays_below_the_limit(code: str) -> None:
    assert run(Interpreter(), code) is None


@pytest.mark.parametrize("keys", ["", "local _ = {[{}] = 1}"], ids=["plain keys", "stand-ins"])
def test_a_concatenation_in_pieces_has_the_result_and_the_calls_of_a_whole_one(keys: str) -> None:
    whole, in_pieces = Interpreter(), Interpreter()
    whole.compat = compat.at_level(3)
    for chain in product(["'c'", "text", "(none or 'd')", "plain", "to_text", "to_table"], repeat=3):
        joined = " .. ".join([*chain, "number", "text"])
        code = f"{OPERANDS} {keys} local ok, r = pcall(function() return {joined} end)"
        code += " return {ok, ok and r, calls}"
        assert run(in_pieces, code) == run(whole, code), joined


@pytest.mark.requires_tool(REFERENCE)
def test_what_is_charged_has_the_replies_and_errors_of_redis() -> None:
    compare(REFERENCE, 4, [script(code) for code in CALLS])


@pytest.mark.parametrize(
    "code",
    [
        "local a if a then return a" + " or a" * (JUMPS_MAX + 1) + " end return 1",
        "local a if a then " + "a=a..a..a..a..a " * 4000 + "end return 1",
        "local _ = {" + ", ".join(LONG_TOKENS) + "} return 1",
    ],
    ids=["a long chain of jumps", "no room for the charges", "many long strings"],
)
@pytest.mark.slow
def test_a_worker_compiles_what_the_event_loop_cannot(code: str) -> None:
    assert Node(level=3).first_try(script(code)) == 1
    node = Node(level=4)
    sha = node.run_long(words("SCRIPT", "LOAD", code))
    assert node.run_long(words("EVALSHA", sha, 0)) == 1
    library = f"#!lua name=l\nredis.register_function('f', function() {code} end)"
    assert node.run_long(words("FUNCTION", "LOAD", library)) == b"l"
    assert node.run_long(words("FCALL", "f", 0)) == 1


def test_comments_and_short_strings_do_not_make_a_script_long() -> None:
    line = "_ = 'a' -- it's a comment of more than 32 bytes\n--[[ and so is this one, too, isn't it ]]\n"
    assert Node(level=4).first_try(script("local _ " + line * (LONG_TOKENS_MAX + 1) + "return 1")) == 1
