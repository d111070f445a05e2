"""What the comparison with Valkey in `test_differential.py` leaves out of the commands for field TTLs."""

from tests.unit.commands.keyspace import Keyspace


def test_hgetdel_refuses_another_keyword_than_fields() -> None:
    keyspace = Keyspace()
    keyspace("HSET key field value")
    assert "syntax error" in str(keyspace("HGETDEL key OTHER 1 field"))
    assert keyspace("HLEN key") == 1
