"""Generated programs (`programs.py`), and allocations that fail at each point around each call of Python.

An allocation that fails below a frame of Python hangs or ends the process, and so the test run.
"""

from collections.abc import Callable
from contextlib import suppress

import pytest

from respraft.lua.interpreter import WORK_MAX
from respraft.lua.state import ROOM_BYTES, OutOfMemory, State
from tests.unit.lua.host import FakeHost
from tests.unit.lua.programs import REPLIES, compare

BYTES_MAX = 16 << 20
STEP_BYTES = 32
"""Lua allocates little that is smaller."""

CALLS = {
    "redis.sha1hex('a')": 1500,
    "redis.call('SET', 'a', 1)": 1500,
    "redis.call('LONG')": 1000,
    "redis.call('LIST')": 1000,
    "redis.call('NESTED')": 3000,
    "redis.call('DOUBLE')": 1000,
    "redis.pcall('FAIL')": 1500,
    "redis.pcall(unpack(words))": 3000,
    "redis.acl_check_cmd('GET', 'a')": 1000,
    "{redis.setresp(3)}": 500,
    "redis.log(0, 'a')": 1000,
    "('axyzc'):find('(x%l+)c')": 1000,
    "('1'):rep(300)": 1500,
    "loadstring('return 1 < ...')": 3000,
    "coroutine.resume(thread, unpack(words))": 3000,
    "coroutine.wrap(function() return redis.sha1hex('a') end)()": 3000,
    "words": 3000,
}
"""Lua that calls Python, and how many bytes cover what it allocates on the way."""

PROGRAM = """
local words, thread = {}, coroutine.create(function() end)
for i = 1, 150 do words[i] = 'word' end
for i = 1, ARGV[1] do local text = ('s%%d'):format(i) if ARGV[2] then redis.call('GET', 'size') end end
local function call() return %s end
redis.log(3, '')
return select(2, pcall(call))
"""


class _Host(FakeHost):
    """Calls a function at each warning, and notes the memory at each command."""

    def __init__(self, state: State, at_warning: Callable[[], None]) -> None:
        super().__init__(**REPLIES)
        self.state, self.at_warning = state, at_warning
        self.sizes: list[int] = []

    def call(self, args: list[bytes]) -> object:
        self.sizes.append(self.state.used())
        return super().call(args)

    def log(self, level: int, text: bytes) -> None:
        if level == 3:
            self.at_warning()


def _run(call: str, free_bytes: int, *words: bytes) -> tuple[object, list[int]]:
    """Run a call with so much free memory. Return its result, or None if that is not enough."""
    state = State(BYTES_MAX)

    def squeeze() -> None:
        state._limit = state.used() + free_bytes
        state._limit_memory()

    host, result = _Host(state, squeeze), None
    compiled = state.compile((PROGRAM % call).encode(), b"@user_script")
    with suppress(OutOfMemory):
        result = state.run(compiled, None, list(words), 0, host, 10 * WORK_MAX, 1)
    state.close()
    return result, host.sizes


@pytest.mark.slow
def test_generated_programs_end_the_same_way_everywhere() -> None:
    replies = " ".join(reply for reply, _, _ in compare(0, 15))
    for limit in ("too much memory", "too much work", ": stack overflow", "C stack overflow"):
        assert limit in replies


@pytest.mark.slow
@pytest.mark.parametrize("call", CALLS)
def test_an_allocation_may_fail_at_each_point_of_a_call(call: str) -> None:
    whole, _ = _run(call, BYTES_MAX, b"0")
    assert whole is not None
    near_room = range(ROOM_BYTES, ROOM_BYTES + 16_000, 2000)
    results = {_run(call, free, b"0")[0] for free in (*range(0, CALLS[call], STEP_BYTES), *near_room)}
    assert results - {whole} == {None}


@pytest.fixture(scope="module")
def strings_that_fill_the_table() -> int:
    """Return after how many strings Lua's table of strings grows by more than ROOM_BYTES."""
    _, sizes = _run("1", BYTES_MAX, b"17000", b"measure")
    return max(range(1, len(sizes)), key=lambda count: sizes[count] - sizes[count - 1])


@pytest.mark.parametrize(
    "call", ["redis.sha1hex('a')", "redis.call('LONG')", "redis.call('LIST')", "redis.pcall('FAIL')"]
)
def test_a_reply_may_make_the_table_of_strings_grow_beyond_the_limit(
    call: str, strings_that_fill_the_table: int
) -> None:
    counts = range(strings_that_fill_the_table - 6, strings_that_fill_the_table + 5)
    results = [_run(call, ROOM_BYTES + 30_000, b"%d" % count)[0] for count in counts]
    assert None in results
    assert results[-1] is not None
