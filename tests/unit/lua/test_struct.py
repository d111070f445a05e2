"""`struct.unpack` gives the same values and errors with `Compat.unpacks_directly` as without it.

What a later level changes has its own test.
"""

import math
import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft import compat
from respraft.lua.interpreter import Interpreter
from tests.unit.lua.host import run

SCRIPT = """
local values = {struct.unpack(ARGV[1], ARGV[2], ARGV[3])}
for at, value in ipairs(values) do
    if type(value) == 'number' then values[at] = {string.format('%.17g', value)} end
end
return values"""

GENERAL, DIRECT = Interpreter(), Interpreter()
GENERAL.compat, DIRECT.compat = compat.at_level(6), compat.at_level(7)

NUMBERS = {b"B": "<B", b"I": "<I", b"L": "<Q", b"d": "<d"}
OTHERS = [b"c0", b"c", b"c2", b"0", b"2", b">", b"!", b" ", b"s", b"x", b"i", b"\0", b"?"]


@st.composite
def fields(draw) -> tuple[bytes, bytes]:
    """Draw options, and data for them."""
    if draw(st.integers(0, 5)) == 5:
        return draw(st.sampled_from(OTHERS)), draw(st.binary(max_size=4))
    option = draw(st.sampled_from(list(NUMBERS)))
    if draw(st.booleans()):
        text = draw(st.binary(max_size=40))
        return option + b"c0", struct.pack(NUMBERS[option], len(text)) + text
    size = struct.calcsize(NUMBERS[option])
    return option, draw(st.binary(min_size=size, max_size=size))


@settings(max_examples=500)
@given(st.lists(fields(), max_size=7), st.sampled_from([0, 0, 1, 5]), st.sampled_from([[], [], [], [b"2"]]))
def test_both_levels_unpack_the_same(record, missing, offset):
    data = b"".join(part for _, part in record)
    arguments = [b"".join(options for options, _ in record), data[: len(data) - missing], *offset]
    assert run(DIRECT, SCRIPT, arguments=arguments) == run(GENERAL, SCRIPT, arguments=arguments)


@pytest.mark.parametrize(
    ("options", "size", "is_zero"),
    [
        *[(b"dc0", struct.pack("<d", size), True) for size in (2.0**64, 1e300, math.inf)],
        *[(b"dc0", struct.pack("<d", size), False) for size in (2.0**64 - 2048, -1, -math.inf, math.nan)],
        (b"Lc0", b"\xff" * 8, True),
        (b"sc0", b"1e30000\0", True),
    ],
)
def test_a_size_above_64_bits_is_zero_from_level_8_as_in_redis(options, size, is_zero):
    newest, arguments = Interpreter(), [options, size + b"abc"]
    newest.compat = compat.at_level(8)
    refusal = run(DIRECT, SCRIPT, arguments=arguments)
    assert "data string too short" in str(refusal)
    assert run(newest, SCRIPT, arguments=arguments) == ([b"", [b"9"]] if is_zero else refusal)


@pytest.mark.parametrize("options", ["Bc0Lc0", "dLc0", "Bc0I"])
def test_the_records_of_drivers_cost_less_from_level_7(options):
    script = f"for i = 1, 100 do struct.unpack('{options}', ARGV[1]) end"
    for interpreter in (GENERAL, DIRECT):
        assert run(interpreter, script, arguments=[bytes(16)]) is None
    assert DIRECT.work_left > GENERAL.work_left + 100 * 200
