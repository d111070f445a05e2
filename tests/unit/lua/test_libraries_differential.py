"""The Lua libraries return the same values and raise the same errors as those of redis-server 7.4.

The lines avoid these differences:

* String keys of 32 bytes and more have another order in a table: Redis has changed Lua's hash function.
* cmsgpack refuses tables with tables or functions as keys. Their order depends on addresses.
* NaN always has the same bytes. In Redis they depend on the calculation and the processor.
* 3,999 nested tables and 7,997 results of a function are the most. Redis allows a few more in some cases.
* `struct` reads integers of 9 to 15 bytes like others. In Redis their sign is undefined.
* Errors about offsets beyond 32 bits show the offset. Redis shows its last 32 bits.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.lua.interpreter import Interpreter
from respraft.resp.replies import RESP2, encode
from tests.unit.commands.redis_server import REFERENCE, RedisServer, reference
from tests.unit.lua.host import run
from tests.unit.lua.library_lines import CALLS

pytestmark = pytest.mark.requires_tool(REFERENCE)

RUN: Final = rb"""
local line = ARGV[1]
local function check_keys(value)
    for key in pairs(value) do
        assert(type(key) ~= 'table') -- Such keys are ordered by their addresses.
    end
end
local function text(value)
    if type(value) == 'string' then
        return string.format('%q', value)
    elseif type(value) == 'number' then
        return value ~= value and 'nan' or string.format('%.17g', value)
    elseif type(value) ~= 'table' then
        return type(value) == 'function' and 'function' or tostring(value)
    end
    local fields = {}
    if not pcall(check_keys, value) then
        return 'in no order'
    end
    for key, field in pairs(value) do
        fields[#fields + 1] = text(key) .. '=' .. text(field)
    end
    return '{' .. table.concat(fields, ',') .. '}'
end
local function show(...)
    local values = {}
    for index = 1, select('#', ...) do
        values[index] = text((select(index, ...)))
    end
    return table.concat(values, ' ')
end
if string.find(line, 'return ', 1, true) then
    line = '(function() ' .. line .. ' end)()'
end
local chunk = assert(loadstring('local show, cjson = ... return show(' .. line .. ')', '@user_script'))
local _, result = pcall(chunk, show, cjson.new())
return result
"""
"""Return the text of the results of ARGV[1], or its error. Tables are written in the order of `pairs`.

ARGV[1] is a list of expressions, or the body of a function. It has its own settings of cjson, because Redis
keeps those that a script changes.
"""

LINES: Final = [
    pytest.param(block.splitlines()[1:], id=block.splitlines()[0].removeprefix("# "))
    for block in Path(__file__)
    .with_name("library_lines.txt")
    .read_text(encoding="ascii")
    .strip()
    .split("\n\n")
]


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


@pytest.fixture(scope="module")
def ours() -> Interpreter:
    return Interpreter()


@pytest.mark.parametrize("lines", LINES)
def test_listed_calls_reply_as_in_redis(
    redis: RedisServer, ours: Interpreter, proxied, lines: list[str]
) -> None:
    compare(redis, ours, proxied, lines)


@pytest.mark.slow
@pytest.mark.parametrize("function", CALLS)
@given(data=st.data())
@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_made_up_calls(
    redis: RedisServer, ours: Interpreter, proxied, function: str, data: st.DataObject
) -> None:
    compare(redis, ours, proxied, data.draw(st.lists(CALLS[function], min_size=1, max_size=6)))


def compare(redis: RedisServer, ours: Interpreter, proxied, lines: list[str]) -> None:
    """Run each line on both sides."""
    for line in lines:
        args = [b"EVAL", RUN, b"0", line.encode()]
        reply = proxied.run(args) if proxied else encode(run(ours, RUN, arguments=args[3:]), RESP2)
        assert reply == redis.run(args), line
