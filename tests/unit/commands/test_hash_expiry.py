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
