"""What the importer does with the replies that a node gives only now and then."""

from collections import deque
from collections.abc import Iterable
from typing import Any, cast

import hiredis
import pytest

from respraft.migration.target import Target
from respraft.net.client import Connection, Server, ServerError, ServerFailed

BUSY = ServerError("BUSY a long command is running")


class Scripted:
    """A connection whose replies are fixed. It keeps the commands of each pipeline."""

    server = Server(host="node", port=1)

    def __init__(self, *replies: Any) -> None:
        self.pipelines: list[str] = []
        self.replies = deque(replies)

    def ask(self, _args: object) -> list[bytes]:
        return [b"proto-max-bulk-len", b"20"]

    def send(self, data: Iterable[bytes]) -> None:
        reader = hiredis.Reader(encoding="ascii")
        reader.feed(b"".join(data))
        self.pipelines.append(", ".join(" ".join(args) for args in iter(reader.gets, False)))

    def reply(self) -> Any:
        return self.replies.popleft()


def sent(connection: Scripted, *keys: tuple[int, bytes], ordered: bool) -> Target:
    target = Target(cast(Connection, connection))
    for database, key in keys:
        target.send(database, [b"DEL", key], ordered=ordered, counts_as="keys")
    target.finish()
    assert not connection.replies
    return target


def test_only_the_commands_that_got_busy_are_repeated_in_their_database() -> None:
    connection = Scripted(BUSY, b"OK", 1, b"OK", 1)
    target = sent(connection, (0, b"a"), (3, b"b"), ordered=False)
    assert connection.pipelines == ["DEL a, SELECT 3, DEL b", "SELECT 0, DEL a"]
    assert target.done["keys"] == 2 and not target.omissions.counts


def test_ordered_commands_that_got_busy_are_repeated_together() -> None:
    queued = (b"OK", b"QUEUED", b"QUEUED")
    connection = Scripted(*queued, BUSY, *queued, [1, 1])
    assert sent(connection, (0, b"a"), (0, b"b"), ordered=True).done["keys"] == 2
    assert connection.pipelines == ["MULTI, DEL a, DEL b, EXEC"] * 2


def test_a_transaction_that_is_too_much_is_sent_command_by_command() -> None:
    too_much = ServerError("ERR too much")
    connection = Scripted(b"OK", b"QUEUED", b"QUEUED", too_much, too_much, 1)
    target = sent(connection, (0, b"a"), (0, b"b"), ordered=True)
    assert connection.pipelines == ["MULTI, DEL a, DEL b, EXEC", "DEL a", "DEL b"]
    assert target.omissions.lines() == [
        "Left out 1: DEL, which the cluster has refused",
        "  'a' in database 0: ERR too much",
    ]


def test_an_argument_above_the_limit_of_the_node_is_not_sent() -> None:
    connection = Scripted()
    assert (
        "Raise client.bulk_bytes_max" in sent(connection, (0, b"k" * 21), ordered=True).omissions.lines()[1]
    )
    assert not connection.pipelines


def test_a_write_whose_outcome_is_unknown_ends_the_import() -> None:
    with pytest.raises(ServerFailed, match="node:1 refuses DEL: TIMEOUT"):
        sent(Scripted(ServerError("TIMEOUT outcome unknown")), (0, b"a"), ordered=True)


def test_a_transaction_that_a_full_disk_refuses_ends_the_import_and_is_not_split() -> None:
    refusal = ServerError("EXECABORT Transaction discarded because of: OOM command not allowed")
    with pytest.raises(ServerFailed, match="OOM command not allowed"):
        sent(Scripted(b"OK", b"QUEUED", b"QUEUED", refusal), (0, b"a"), (0, b"b"), ordered=True)
