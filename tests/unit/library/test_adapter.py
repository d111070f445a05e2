"""A user's machine in a replica: failed commands change nothing, and lost commands are replayed."""

from collections.abc import Iterable, Iterator, Sequence

import pytest

from respraft.library.adapter import Fresh, NotDeterministic, UserMachine, pieces_of
from respraft.library.commands import command
from respraft.library.errors import CommandError, SnapshotFailed
from respraft.library.machine import Context, Machine
from respraft.library.plain import STEP
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError, wrong_arity
from respraft.resp.replies import PONG
from respraft.storage.state_memory import MemoryStateStore


class Ledger(Machine):
    """A list of words. Some words raise an exception after they were added."""

    def __init__(self) -> None:
        self.words: list[str] = []
        self.breaks = False

    def apply(self, command: bytes, context: Context) -> object:
        if command == b"refused":
            raise CommandError("not that", "NOPE")
        self.words.append(command.decode())
        if command == b"deep":
            return self.apply(command, context)
        if command == b"out of memory":
            raise MemoryError
        if command.startswith(b"bad"):
            raise OSError("disk on fire")
        if command == b"random":
            return [context.index, context.time_ms, context.random.randrange(1 << 30)]
        return len(self.words)

    def read(self, query: bytes, context: Context) -> object:
        if query == b"out of memory":
            raise MemoryError
        if query == b"bad":
            raise ValueError("no such thing")
        return " ".join(self.words)

    def snapshot(self) -> Iterable[bytes]:
        if self.breaks:
            raise ValueError("cannot say")
        return [word.encode() for word in self.words]

    def restore(self, pieces: Iterable[bytes]) -> None:
        self.words = [piece.decode() for piece in pieces]

    @command("LEDGER.ADD", arity=-2)
    def add(self, context: Context, *words: str) -> object:
        """Add words."""
        self.words += words
        return set() if "set" in words else list(words)

    @command("LEDGER.COUNT", arity=1, kind="read")
    def count(self, context: Context) -> int:
        """Count the words."""
        return len(self.words)


class Replicated:
    """A machine that gets entries as from a replica."""

    def __init__(self, store: MemoryStateStore | None = None, **options: int) -> None:
        self.store = store or MemoryStateStore()
        self.user = Ledger()
        self.machine = UserMachine(self.store, self.user, fresh=Fresh.of(self.user), **options)
        self.index = int(self.machine.meta(b"index") or 0)

    def apply(self, *words: bytes) -> list[object]:
        return self.apply_commands([[b"", word] for word in words])

    def apply_commands(
        self, commands: list[list[bytes]], reads: Sequence[tuple[int, int, list[bytes]]] = ()
    ) -> list[object]:
        self.index += 1
        replies = self.machine.apply(CommittedBatch(self.index, self.index * 1000, commands, [], reads))
        self.machine.expire(self.index, self.index * 1000)
        self.machine.commit({b"index": b"%d" % self.index})
        return replies

    def read(self, query: bytes = b"") -> object:
        replies = self.machine.read([(0, [b"", query])], 0, 0)
        assert replies is not None
        return replies[0]


def test_a_write_returns_what_apply_returns() -> None:
    node = Replicated()
    assert node.apply(b"a", b"b") == [1, 2]
    assert node.read() == "a b"


def test_a_command_that_raises_an_exception_is_undone() -> None:
    node = Replicated()
    assert node.apply(b"a", b"bad", b"b") == [1, ReplyError("ERR", "OSError: disk on fire"), 2]
    assert node.apply(b"bad", b"c", b"bad") == [
        ReplyError("ERR", "OSError: disk on fire"),
        3,
        ReplyError("ERR", "OSError: disk on fire"),
    ]
    assert node.read() == "a b c"


def test_an_endless_recursion_is_undone() -> None:
    node = Replicated()
    (reply,) = node.apply(b"deep")
    assert isinstance(reply, ReplyError)
    assert reply.text.startswith("RecursionError")
    assert node.read() == ""


def test_undoing_has_the_same_result_from_any_snapshot() -> None:
    scripts = [(b"a",), (b"bad1", b"b"), (b"random",), (b"bad2",), (b"c", b"bad3", b"d"), (b"random",)]
    states = []
    for flush_before in range(len(scripts) + 1):
        node = Replicated()
        replies = []
        for place, words in enumerate(scripts):
            if place == flush_before:
                node.machine.flush()
            replies.append(node.apply(*words))
        states.append((replies, node.machine.digest(), node.read()))
    assert all(state == states[0] for state in states)


def test_a_long_snapshot_and_its_undo_keep_the_node_alive_for_its_peers() -> None:
    class Large(Machine):
        def __init__(self) -> None:
            self.rows = [[number] for number in range(20 * STEP)]

        def apply(self, command: bytes, context: Context) -> None:
            raise KeyError

    user, signs = Large(), []
    machine = UserMachine(MemoryStateStore(), user, fresh=Fresh.of(user))
    machine.keep_alive = lambda: signs.append(1)
    machine.commit({b"any": b""})
    machine.flush()
    assert len(signs) > 20
    signs.clear()
    machine.apply(CommittedBatch(1, 1, [[b"", b""]]))
    assert len(signs) >= 3


def test_a_command_error_needs_no_undo() -> None:
    node = Replicated()
    node.user.breaks = True  # An undo would create a snapshot.
    assert node.apply(b"a", b"refused") == [1, ReplyError("NOPE", "not that")]
    assert node.read() == "a"


def test_a_memory_error_stops_the_node() -> None:
    with pytest.raises(MemoryError, match="command 0 of log entry 1 .* raises CommandError"):
        Replicated().apply(b"out of memory")


def test_a_memory_error_in_a_read_is_only_an_error_of_its_caller() -> None:
    [reply] = Replicated().machine.read([(0, [b"", b"out of memory"])], 0, 0)
    assert reply.text.startswith("MemoryError")


def test_a_machine_that_is_not_deterministic_stops_the_node() -> None:
    node = Replicated()
    node.apply(b"a")
    node.user.apply = lambda *args: (_ for _ in ()).throw(ValueError("differs"))
    with pytest.raises(NotDeterministic, match=r"command 0 of log entry 1 .* applied again: ValueError"):
        node.apply(b"bad")


def test_after_a_crash_the_log_continues_from_the_snapshot() -> None:
    store = MemoryStateStore()
    node = Replicated(store)
    node.apply(b"a")
    node.machine.flush()
    node.apply(b"b")
    store.crash()
    again = Replicated(store)
    assert (again.index, again.read()) == (1, "a")
    again.apply(b"b")
    again.machine.flush()
    assert Replicated(store).read() == "a b"


def test_a_start_replaces_the_state_of_a_used_machine() -> None:
    node = Replicated()
    fresh = Fresh.of(Ledger())
    node.apply(b"a")
    again = UserMachine(MemoryStateStore(), node.user, fresh=fresh)
    assert again.read([(0, [b"", b""])], 0, 0) == [""]


def test_a_snapshot_is_written_after_as_many_bytes_of_commands() -> None:
    node = Replicated(journal_bytes_min=1000)
    written = []
    for number in range(40):
        node.apply(b"%d" % number)
        node.store.flush()
        written.append(int(Replicated(node.store).index))
    assert written[-1] > 30
    assert len(set(written)) < 15  # Not after each command.


def test_a_failed_snapshot_stops_nothing() -> None:
    node = Replicated(journal_bytes_min=500)
    node.user.breaks = True
    for number in range(20):
        assert node.apply(b"%d" % number) == [number + 1]
    assert node.apply(b"bad") == [ReplyError("ERR", "OSError: disk on fire")]
    with pytest.raises(SnapshotFailed, match="cannot say"):
        node.machine.flush()
    node.user.breaks = False
    node.machine.flush()
    assert Replicated(node.store).read() == " ".join(map(str, range(20)))


def test_a_flush_contains_the_state_as_of_its_beginning() -> None:
    node = Replicated()
    node.apply(b"a")
    flush = node.machine.begin_flush()
    assert flush is not None
    node.apply(b"b")
    flush()
    node.store.crash()
    again = Replicated(node.store)
    assert (again.index, again.read()) == (1, "a")


def test_a_flush_without_a_snapshot_does_not_begin() -> None:
    node = Replicated()
    node.apply(b"a")
    node.user.breaks = True
    assert node.machine.begin_flush() is None
    assert node.apply(b"b") == [2]


def test_the_state_of_another_node_replaces_this_one() -> None:
    other = Replicated()
    other.apply(b"from", b"another")
    other.machine.flush()
    node = Replicated()
    node.apply(b"a")
    node.machine.restore(other.store)
    assert node.read() == "from another"
    assert node.machine.meta(b"index") == b"1"
    assert node.apply(b"bad", b"b") == [ReplyError("ERR", "OSError: disk on fire"), 3]
    node.machine.flush()
    assert Replicated(other.store).read() == "from another b"


def test_pieces_must_be_bytes() -> None:
    class Wrong(Machine):
        def snapshot(self) -> Iterator[bytes]:
            yield "text"  # type: ignore[misc]

    with pytest.raises(SnapshotFailed, match="yields a str instead of bytes"):
        list(pieces_of(Wrong()))


def test_the_context_depends_on_the_entry_only() -> None:
    first, second = Replicated().apply(b"random", b"random")
    assert Replicated().apply(b"random", b"random") == [first, second]
    assert isinstance(first, list) and isinstance(second, list)
    assert first[:2] == second[:2] == [1, 1000]
    assert first[2] != second[2]


def test_reads_of_a_batch_run_between_its_writes() -> None:
    node = Replicated()
    reads = [(0, 0, [b"", b""]), (1, 0, [b"", b""]), (1, 0, [b"ledger.count"]), (2, 0, [b"", b"bad"])]
    assert node.apply_commands([[b"", b"a"], [b"LEDGER.ADD", b"b", b"c"]], reads) == [
        "",
        1,
        "a",
        1,
        [b"b", b"c"],
        ReplyError("ERR", "ValueError: no such thing"),
    ]


def test_ping_between_other_commands_is_answered() -> None:
    node = Replicated()
    replies = node.apply_commands([[b"LEDGER.ADD", b"a"]], [(1, 0, [b"ping"]), (1, 0, [b"PING", b"x", b"y"])])
    assert replies == [[b"a"], PONG, wrong_arity("ping")]


def test_a_reply_that_redis_clients_cannot_read_undoes_the_command() -> None:
    node = Replicated()
    (reply,) = node.apply_commands([[b"LEDGER.ADD", b"a", b"set"]])
    assert isinstance(reply, ReplyError)
    assert "returned a set, which Redis clients cannot read" in reply.text
    assert node.read() == ""


@pytest.mark.parametrize(
    "words", [[b"NO.SUCH"], [b"LEDGER.COUNT"], [b"LEDGER.ADD"], [b"LEDGER.ADD", b"\xff"]]
)
def test_a_command_of_another_version_of_the_machine_is_an_error_reply(words: list[bytes]) -> None:
    node = Replicated()
    (reply,) = node.apply_commands([words])
    assert isinstance(reply, ReplyError)
    assert node.apply(b"a") == [1]


def test_long_reads_leave_the_rest_for_the_next_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("respraft.library.adapter.READS_S_MAX", -1.0)
    node = Replicated()
    assert node.machine.read([(0, [b"", b""])] * 3, 0, 0) == [""]
