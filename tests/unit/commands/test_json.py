"""The JSON commands, with the replies that Redis documents. `make applications` has redis-py's own tests."""

import io

import pytest

from respraft.engine.effects import MODULE_EVENT
from respraft.migration.commands import commands_of
from respraft.migration.importer import restored
from respraft.migration.summaries import summary_of
from respraft.rdb.dump import seal, unseal
from respraft.rdb.file_reader import Entry, Json, RdbReader, Unknown
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.primitives import encode_string
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, RESP3, SimpleString, encode
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace

START = '{"a":[1,2.5,"x"],"o":{"a":[],"t":true},"s":"é"}'.encode()
JSON_ID = bytes.fromhex("8145e25238df912c03")
"""ReJSON-RL, encoding 3."""


@pytest.fixture
def keyspace():
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    assert keyspace.run([b"JSON.SET", b"k", b"$", START]) == OK
    return keyspace


def run(keyspace, line):
    return keyspace.run(f"JSON.{line}".encode().split())


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("GET k", START),
        ("GET k $..a", b'[[1,2.5,"x"],[]]'),
        ("GET k o.t .a[0]", b'{"o.t":true,".a[0]":1}'),
        ("GET k o.t $.none", b'{"o.t":[true],"$.none":[]}'),
        ("GET k INDENT > NEWLINE / SPACE _ .o", b'{/>"a":_[],/>"t":_true/}'),
        ("GET none", None),
        ("MGET k none k $.a[0]", [b"[1]", None, b"[1]"]),
        ("STRLEN k $.*", [None, None, 2]),
        ("ARRLEN k ..a", 3),
        ("ARRLEN none", None),
        ("ARRINDEX k $..a 2.5", [1, -1]),
        ("ARRINDEX k .a 1.0", -1),
        ("OBJKEYS k .o", [b"a", b"t"]),
        ("OBJLEN k .none", None),
        ("RESP k .a", [SimpleString("["), 1, 2.5, b"x"]),
        ("DEBUG MEMORY k", len(START)),
        ("SET k $.s 1 NX", None),
        ("SET k $.new 1 XX", None),
        ("SET k $.none.new 1", None),
        ("DEL k $.none", 0),
    ],
)
def test_a_command_that_changes_nothing(keyspace, line, reply):
    keyspace.effects.clear()
    assert run(keyspace, line) == reply
    assert (run(keyspace, "GET k"), keyspace.effects) == (START, [])


@pytest.mark.parametrize(
    ("line", "reply", "path", "after"),
    [
        ("SET k $..a 0", OK, "$..a", b"[0,0]"),
        ("SET k .o.new null NX", OK, ".o", b'{"a":[],"t":true,"new":null}'),
        ('MERGE k $.o {"a":null,"b":{"c":null,"d":1}}', OK, ".o", b'{"t":true,"b":{"d":1}}'),
        ("MSET k $.s 1 k $.s 2", OK, ".s", b"2"),
        ("DEL k $.a[0,2,0]", 2, ".a", b"[2.5]"),
        ("DEL k $..*", 3, ".", b"{}"),
        ("CLEAR k $.a[*]", 2, ".a", b'[0,0,"x"]'),
        ("TOGGLE k $.o.*", [None, 0], ".o.t", b"false"),
        ("TOGGLE k .o.t", b"false", ".o.t", b"false"),
        ('STRAPPEND k .s "!"', 3, ".s", '"é!"'.encode()),
        ("ARRAPPEND k $..a 7 8", [5, 2], ".o.a", b"[7,8]"),
        ("ARRINSERT k .a -1 7", 4, ".a", b'[1,2.5,7,"x"]'),
        ("ARRPOP k $..a 99", [b'"x"', None], ".a", b"[1,2.5]"),
        ("ARRTRIM k .a 1 -2", 1, ".a", b"[2.5]"),
    ],
)
def test_a_change_is_reported_and_keeps_the_ttl(keyspace, line, reply, path, after):
    keyspace("PEXPIRE k 500")
    assert run(keyspace, line) == reply
    effect = keyspace.effects[-1]
    assert (effect.kind, effect.event, effect.key) == (MODULE_EVENT, f"json.{line.split()[0].lower()}", b"k")
    assert (run(keyspace, f"GET k {path}"), keyspace("PTTL k")) == (after, 500)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("SET new $.a 1", "new objects must be created at the root"),
        ("SET k $.a[9] 1", "out of range"),
        ("SET k $.*.new 1", "static path"),
        ("SET k $ x", "not valid JSON"),
        ("SET k $.o.a " + "[" * 127 + "]" * 127, "128 levels"),
        ("MSET k $.s 1 new $.a 1", "at the root"),
        ("GET k .none", "Path '.none' does not exist"),
        ("ARRINSERT k $..a 2 1", "out of bounds"),
        ("ARRLEN k .s", "expected array but found string"),
        ("NUMMULTBY k $.a[*] 1e308", "not a number"),
        ("ARRPOP none", "doesn't exist"),
    ],
    ids=lambda text: text[:20],
)
def test_a_refused_command_changes_nothing(keyspace, line, error):
    assert error in str(run(keyspace, line))
    assert (run(keyspace, "GET k"), keyspace("DBSIZE")) == (START, 1)


def test_arrays_within_each_other_change_once_each(keyspace):
    run(keyspace, "SET k $ [[[1],[2]]]")
    assert run(keyspace, "ARRPOP k $..* 0") == [b"[]", b"1", b"2", None, None]
    assert run(keyspace, "GET k") == b"[[[]]]"


def test_some_replies_have_another_structure_in_resp3_also_for_scripts(keyspace):
    assert encode(run(keyspace, "TYPE k .a"), RESP2) == b"$5\r\narray\r\n"
    assert encode(run(keyspace, "TYPE k .a"), RESP3) == b"*1\r\n$5\r\narray\r\n"
    reply = run(keyspace, "NUMINCRBY k $.a[*] 1")
    assert (encode(reply, RESP2), encode(reply, RESP3)) == (
        b"$12\r\n[2,3.5,null]\r\n",
        b"*3\r\n:2\r\n,3.5\r\n_\r\n",
    )
    script = "redis.setresp(ARGV[1] + 0) return redis.call('JSON.NUMINCRBY', 'k', '.a[0]', 1)"
    assert [keyspace(f'EVAL "{script}" 0 {protocol}') for protocol in (2, 3)] == [b"3", [4]]


def test_other_types_are_refused_in_both_directions(keyspace):
    keyspace("SET s 1")
    for line in (
        "JSON.GET s",
        "JSON.SET s $ 1",
        "GET k",
        "APPEND k x",
        "INCR k",
        "STRLEN k",
        "GETRANGE k 0 1",
    ):
        assert keyspace.refusal(line).startswith("WRONGTYPE")
    assert (keyspace("MGET k"), keyspace("JSON.MGET s $")) == ([None], [None])


def test_a_path_that_multiplies_its_work_reaches_a_limit(keyspace):
    keyspace.apply(REFUSE_LONG_COMMANDS)
    run(keyspace, "SET k $ " + "[" * 100 + "]" * 100)
    assert "too much work" in str(run(keyspace, "GET k $" + "..*" * 8))
    run(keyspace, "SET k $ [" + "0," * 5000 + "0]")
    assert "too much" in str(run(keyspace, 'SET k $.* "' + "x" * 1_000_000 + '"'))


def test_the_payload_is_that_of_redis_and_needs_level_4(keyspace):
    run(keyspace, "SET k $ [1]")
    payload = keyspace("DUMP k")
    assert unseal(payload) == b"\7" + JSON_ID + b"\5\3[1]\0"
    earlier = Keyspace()
    earlier.machine.use_level(3)
    assert earlier.run([b"RESTORE", b"k", b"0", payload]) == ReplyError("ERR", "Bad data format")
    assert earlier.refusal("JSON.GET k").startswith("ERR unknown command")
    assert "not valid JSON" in str(keyspace.run([b"RESTORE", b"n", b"0", seal(b"\7" + JSON_ID + b"\5\1x\0")]))


def test_an_import_takes_text_and_names_unknown_encodings(keyspace):
    binary, file = b"\7" + JSON_ID[:-1] + b"\5\5\2xy\0", io.BytesIO()
    writer = RdbWriter(file)
    writer.entry(b"binary", 0, [binary])
    writer.entry(b"text", 0, [b"\7" + JSON_ID + b'\5\x0a[ 1e+2,""]\0'])
    writer.end()
    other, entry = RdbReader(io.BytesIO(file.getvalue())).items()
    assert other.value == Unknown("JSON value in encoding 5. Copy it with JSON.GET and JSON.SET")
    assert "encoding 5" in str(keyspace.run([b"RESTORE", b"n", b"0", seal(binary)]))
    assert entry == Entry(0, b"text", 0, Json(b'[ 1e+2,""]'))
    for command in commands_of(entry):
        assert keyspace.run([arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]) == OK
    assert run(keyspace, "GET text") == b'[100.0,""]'
    assert summary_of(restored(0, b"text", 0, keyspace("DUMP text")), 0) == summary_of(entry, 0)


@pytest.mark.parametrize(
    ("cbor", "text"),
    [
        ("a2 6161 82 f5 f6 62c3a4 38 63", '{"a":[true,null],"ä":-100}'),
        ("83 1b ffffffffffffffff f9 3e00 fb 3ff199999999999a", "[18446744073709551615,1.5,1.1]"),
        ("83 d848 42 ff02 d855 44 0000c03f da00010000 44 803f00c0", "[[-1,2],[1.5],[1.0,-2.0]]"),
        *[
            (bad, None)
            for bad in ("", "0000", "9f", "a10101", "61ff", "4100", "d85541ff", "c000", "9b" + "ff" * 8)
        ],
        ("81" * 129 + "00", None),
    ],
    ids=lambda text: str(text)[:20],
)
def test_the_binary_encoding_of_redis_8_8(keyspace, cbor, text):
    value = b"\7" + JSON_ID[:-1] + b"\4\5" + encode_string(bytes.fromhex(cbor)) + b"\0"
    keyspace.machine.use_level(5)
    reply = keyspace.run([b"RESTORE", b"k", b"0", seal(value), b"REPLACE"])
    if text is None:
        assert isinstance(reply, ReplyError) and not keyspace.machine.meter.internal_errors
        return
    writer = RdbWriter(file := io.BytesIO())
    writer.entry(b"k", 0, [value])
    writer.end()
    [entry] = RdbReader(io.BytesIO(file.getvalue())).items()
    assert (keyspace("JSON.GET k"), entry.value) == (text.encode(), Json(text.encode()))
