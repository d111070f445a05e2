"""Servers encode listpack elements of a few lengths differently, and crash on each other's form."""

import random
from contextlib import closing

import pytest

from respraft.backup.restore import open_state
from respraft.migration.export import export
from respraft.migration.first_start import load_if_due
from respraft.rdb.dump import seal
from respraft.rdb.listpack import BEFORE_LEVEL_7, NARROW, WIDE, encode_listpack
from respraft.rdb.primitives import encode_string
from respraft.rdb.values import encode_list
from respraft.resp.replies import OK
from tests.integration.redis import redis_server
from tests.integration.swapping.killed_loads import config_for
from tests.unit.commands.test_newer_payloads import at_level, program

SHORT, LONG = (random.Random(0).randbytes(length) for length in (16_378, 2_097_146))
PROGRAMS = [*map(program, ("redis-server", "redis-server-7.4", "redis-server-8.8", "valkey-server"))]
STRICT = "--sanitize-dump-payload", "yes"


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_server_gets_its_data_back_after_a_swap(tmp_path, name):
    with redis_server(tmp_path, program=name) as client:
        for value in (SHORT, LONG, b"end"):
            client.xadd("stream", {"f": value})
            client.rpush("list", value)
        entries = client.xrevrange("stream")
        assert at_level(7).run([b"RESTORE", b"k", b"0", client.dump("stream")]) == OK
        client.save()
    load_if_due(config_for(tmp_path))
    state = max(tmp_path.glob("state/[0-9]"))
    with closing(open_state(state)) as store, (tmp_path / "dump.rdb").open("wb") as file:
        assert "'stream'" in export(store, file).warning
    with redis_server(tmp_path, *STRICT, program=name) as client:
        assert client.xrevrange("stream") == entries
        assert client.xdel("stream", *dict(entries)) == 3
        assert client.rpop("list", 3) == [b"end", LONG, SHORT]


@pytest.mark.parametrize("name", PROGRAMS)
def test_every_server_restores_a_dumped_list(tmp_path, name):
    (keyspace := at_level(7)).run([b"RPUSH", b"k", SHORT, LONG])
    with redis_server(tmp_path, *STRICT, program=name) as client:
        client.restore("k", 0, keyspace("DUMP k"))
        assert client.rpop("k", 2) == [LONG, SHORT]


@pytest.mark.parametrize("wide_max", [NARROW, WIDE, BEFORE_LEVEL_7])
def test_level_6_keeps_its_one_form(wide_max):
    payload = seal(b"\x12\1\2" + encode_string(encode_listpack([SHORT, LONG], wide_max)))
    restore, old = [b"RESTORE", b"k", b"0", payload], at_level(6)
    assert at_level(7).run(restore) == OK
    assert (old.run(restore) == OK) == (wide_max == BEFORE_LEVEL_7)
    assert old("DUMP k") in (None, seal(encode_list([SHORT, LONG])))
