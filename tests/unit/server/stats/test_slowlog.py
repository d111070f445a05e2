"""SLOWLOG: what it keeps of a slow command."""

from respraft.engine.multi import encode_transaction
from tests.unit.server.commands.fakes import make_slow_log


def test_passwords_and_their_hashes_are_hidden() -> None:
    log = make_slow_log()
    for words in (
        b"acl setuser shop on #5e88",
        b"AUTH shop secret",
        b"SET k v",
        b"CONFIG SET RequirePass secret timeout 1",
    ):
        log.add(words.split(), 20_000)
    assert [b" ".join(command.args) for command in log.commands] == [
        b"CONFIG SET RequirePass (redacted) timeout 1",
        b"SET k v",
        b"AUTH (redacted) (redacted)",
        b"acl setuser (redacted) (redacted) (redacted)",
    ]


def test_a_transaction_shows_its_commands_and_their_keys() -> None:
    log = make_slow_log()
    log.add(encode_transaction([b"SET a 1".split(), b"AS alice DEL b".split()], [0, 0]), 20_000)
    assert log.commands[0].args == [b"EXEC", b"SET a", b"DEL b"]


def test_a_very_large_transaction_is_not_decoded_and_shows_its_first_command() -> None:
    log = make_slow_log()
    log.add(encode_transaction([b"SET a 1".split()] * 100_000, [0] * 100_000), 20_000)
    assert log.commands[0].args == [b"EXEC", b"SET a"]
