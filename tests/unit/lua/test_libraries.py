"""What a comparison with Redis cannot show about the Lua libraries. See test_libraries_differential.py."""

from typing import Final

import pytest

from tests.unit.lua.lua_libraries import LuaLibraries

LONG: Final = 100_000


@pytest.fixture
def lua() -> LuaLibraries:
    return LuaLibraries()


def test_reset_restores_the_settings_of_cjson(lua: LuaLibraries) -> None:
    lua.execute(
        b"cjson.encode_max_depth(3) cjson.encode_number_precision(2) cjson.decode_invalid_numbers(false)"
    )
    lua.execute(b"reset()")
    assert lua.execute(b"return cjson.encode(1/3)") == b"0.33333333333333"
    assert lua.execute(b"return cjson.encode_max_depth()") == 1000
    assert lua.execute(b"return cjson.decode_invalid_numbers()") is True


@pytest.mark.parametrize(
    "call",
    [
        b"cjson.encode(long)",
        b"cjson.encode({[long] = 1})",
        b"""cjson.decode('"' .. long .. '"')""",
        b"pcall(cjson.decode, long)",
        b"cmsgpack.pack(long)",
        b"cmsgpack.unpack(cmsgpack.pack(long))",
        b"struct.pack('s', long)",
        b"struct.pack(long)",
        b"struct.size(long)",
        b"pcall(struct.unpack, 's', long)",
    ],
)
def test_a_long_string_costs_instructions(lua: LuaLibraries, call: bytes) -> None:
    lua.execute(b"long = ('x'):rep(%d)" % LONG)
    lua.execute(b"local result = " + call)
    assert lua.execute(b"return charged") > LONG / 100


@pytest.mark.parametrize(
    "call",
    [
        b"cjson.encode({text})",
        b"cjson.encode(special)",
        b"cjson.decode('[1, \"' .. text .. '\"]')[2]",
        b"next(cjson.decode('{\"' .. text .. '\":1}'))",
        b"cjson.decode('\"' .. text .. '\\\\n\"')",
        b"cmsgpack.pack(text)",
        b"cmsgpack.unpack(cmsgpack.pack(text))",
        b"struct.pack('s', text)",
        b"struct.unpack('s', text .. '\\0')",
    ],
)
def test_new_long_strings_are_reported(lua: LuaLibraries, call: bytes) -> None:
    """Otherwise a script could fill Lua's table of strings with collisions for free."""
    lua.execute(b"text, special = ('x'):rep(40), ('/'):rep(40)")
    lua.execute(b"result = " + call)
    assert lua.execute(b"for _, made in ipairs(strings) do if made == result then return true end end")


@pytest.mark.parametrize("function", [b"cjson.encode", b"cmsgpack.pack"])
def test_tables_that_are_ordered_by_addresses_are_refused(lua: LuaLibraries, function: bytes) -> None:
    assert lua.execute(b"return (pcall(" + function + b", {[{}] = 1}))") is False


def test_a_call_costs_the_same_each_time(lua: LuaLibraries) -> None:
    """Otherwise nodes that started at different times could end a script at different places."""
    count = b"""
        local count = 0
        debug.sethook(function() count = count + 1 end, '', 1)
        local text = cjson.encode({a = {1, 2, 'x'}, b = cmsgpack.unpack(cmsgpack.pack(1.5, -3))})
        local same = cjson.decode(text).a[1] == bit.band(struct.unpack('i', struct.pack('i', 1)), 3)
        pcall(cjson.decode, '[')
        debug.sethook()
        return count
    """
    first = lua.execute(count)
    assert first > 100
    assert lua.execute(count) == first


def test_nothing_leads_to_python(lua: LuaLibraries) -> None:
    """Look at all values that the functions and tables of the libraries refer to."""
    found = lua.execute(b"""
        local seen, kinds = {}, {}
        local function visit(value)
            local kind = type(value)
            if seen[value] or value == charge or value == made then return end
            seen[value] = true
            kinds[kind] = (kinds[kind] or 0) + 1
            if kind == 'table' then
                for key, field in pairs(value) do visit(key) visit(field) end
            elseif kind == 'function' and debug.getinfo(value, 'S').what ~= 'C' then
                visit(debug.getfenv(value))
                for index = 1, 100 do
                    local name, upvalue = debug.getupvalue(value, index)
                    if not name then break end
                    if upvalue ~= nil then visit(upvalue) end
                end
            end
        end
        visit({cjson, cmsgpack, struct, bit, reset})
        return kinds.userdata
    """)
    assert found == 1  # cjson.null
