"""What the comparison with Valkey in `test_differential.py` leaves out of the commands for field TTLs."""

import pytest

from tests.unit.commands.keyspace import Keyspace


@pytest.mark.parametrize(
    "start",
    [
        f"{name} key"
        for name in ("HGETDEL", "HGETEX", "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME", "HPERSIST")
    ]
    + [f"{name} key 0" for name in ("HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT")],
)
def test_another_keyword_than_fields_is_refused(start):
    keyspace = Keyspace()
    keyspace("HSET key field value")
    assert keyspace.refusal(f"{start} OTHER 1 field").startswith("ERR")
    assert keyspace("HLEN key") == 1


@pytest.mark.parametrize("level", [2, 3])
def test_xx_goes_with_gt_or_lt_at_every_level(level):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace("HSET key timed 1 lasting 2")
    keyspace("HEXPIRE key 100 FIELDS 1 timed")
    assert keyspace("HEXPIRE key 50 XX LT FIELDS 2 timed lasting") == [1, 0]
    assert keyspace("HEXPIRE key 40 gt xx FIELDS 2 timed lasting") == [0, 0]


@pytest.mark.parametrize(
    "line", ["HEXPIRE key 9 FIELDS 1 f NX", "HGETEX key FIELDS 1 f EX 9", "HSETEX key FIELDS 1 f v EX 9"]
)
def test_options_may_follow_the_fields_from_level_3(line):
    keyspace = Keyspace()
    keyspace.machine.use_level(2)
    keyspace("HSET key f v")
    assert "numfields" in keyspace.refusal(line)
    keyspace.machine.use_level(3)
    keyspace(line)
    assert keyspace("HTTL key FIELDS 1 f") == [9]
