"""Accounts that clients change with plain commands, transactions and scripts.

An account is a list. Each change appends an entry, which consists of the number of the operation and the new
balance. So the list shows all versions of the account in order, and which operation made them. At the end,
`Accounts.check` finds out whether one order explains all replies (`simulation/serializability.py`). It also
checks that each operation did what it should.

The simulator and the tests with real nodes use this.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from hashlib import sha1
from itertools import count
from typing import Any, Final, NamedTuple, TypeAlias

from tests.simulation.serializability import Step
from tests.simulation.serializability import check as check_order

Command: TypeAlias = tuple[bytes, ...]

ACCOUNTS: Final = (b"a1", b"a2", b"a3", b"a4", b"a5", b"a6")
BALANCES: Final = 100
"""Balances are below this. An entry is the number of the operation times this, plus the balance."""

_SCRIPT: Final = b"""
local found, balance = {}, {}
for i, key in ipairs(KEYS) do
    found[i] = redis.call('LLEN', key)
    balance[i] = (redis.call('LINDEX', key, -1) or 0) %% 100
end
local a, b, c, d = tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5])
if not (%s) then
    return {0, unpack(found)}
end
for i, new in ipairs({%s}) do
    redis.call('RPUSH', KEYS[i], ARGV[1] * 100 + new)
end
return {1, unpack(found)}
"""
"""Changes accounts under a condition. It returns whether it did, and the version of each account before."""


class _Script(NamedTuple):
    """A script, and what it does in Python."""

    text: bytes
    accounts: int
    arguments: tuple[int, ...]
    """Each argument is below this."""
    run: Callable[[list[int], list[int]], list[int] | None]
    """Returns the new balances for these old ones and arguments. None: nothing changes."""


def _compare_and_set(balances: list[int], arguments: list[int]) -> list[int] | None:
    return arguments[2:] if balances == arguments[:2] else None


def _transfer(balances: list[int], arguments: list[int]) -> list[int] | None:
    source, target = balances[0] - arguments[0], balances[1] + arguments[0]
    return [source, target] if source >= 0 and target < BALANCES else None


def _count_up(balances: list[int], arguments: list[int]) -> list[int] | None:
    return [balances[0] + 1] if balances[0] < arguments[0] else None


_SCRIPTS: Final = (
    _Script(_SCRIPT % (b"balance[1] == a and balance[2] == b", b"c, d"), 2, (3, 3, 3, 3), _compare_and_set),
    _Script(
        _SCRIPT % (b"balance[1] >= a and balance[2] + a < 100", b"balance[1] - a, balance[2] + a"),
        2,
        (10,),
        _transfer,
    ),
    _Script(_SCRIPT % (b"balance[1] < a", b"balance[1] + 1"), 1, (10,), _count_up),
)


class Seen(NamedTuple):
    """What a client knows of an account."""

    version: int
    revision: int


@dataclass(slots=True, eq=False)
class Operation:
    """What a client asks for. It changes all of its accounts, or none."""

    number: int
    step: Step
    commands: list[Command]
    atomic: bool = False
    """The commands are between MULTI and EXEC."""
    accounts: Sequence[bytes] = ()
    run: Callable[[list[int]], list[int] | None] = lambda _old: None
    """Returns the new balances of its accounts for the old ones. None: nothing changes."""
    watched: dict[bytes, Seen] = field(default_factory=dict)
    """The operation does nothing if one of these accounts has changed."""
    executed: bool | None = None
    """Whether it has changed its accounts. None: the client does not know, or the operation only reads."""
    revisions: dict[bytes, int] = field(default_factory=dict)
    """The revisions of accounts behind the operation, if it asks for them."""

    def text(self) -> str:
        """Return a short description."""
        words = [
            b"script" if word.startswith(b"\n") else word for command in self.commands for word in command
        ]
        watched = f"WATCH {self.watched} MULTI " if self.atomic else ""
        return f"{watched}{b' '.join(words).decode()}"

    def seen(self) -> dict[bytes, Seen]:
        """Return what the client knows from the replies."""
        changed = self.accounts if self.executed else ()
        return {
            account: Seen(self.step.found[account] + (account in changed), revision)
            for account, revision in self.revisions.items()
        }

    def hear(self, command: Command, reply: Any) -> None:
        """Take the reply to one of the commands, as a RESP2 client sees it."""
        name, key = command[:2]
        if name == b"RAFT.IF" and str(reply).startswith("CHANGED "):
            self.refused()
        elif name in (b"RAFT.IF", b"RAFT.ONCE"):
            self.hear(command[3:], reply)
        elif name == b"LLEN":
            assert self.step.found.setdefault(key, reply) == reply, f"{key!r} changes: {self.step}"
        elif name == b"RAFT.REVISION":
            self.revisions[key] = reply
        elif name == b"RPUSH":
            self.step.found[key] = reply - 1
            self.executed = True
        else:
            done, *versions = reply
            self.step.found.update(zip(self.accounts, versions, strict=True))
            self.executed = done == 1

    def refused(self) -> None:
        """A watched account has changed, so the operation did nothing."""
        self.executed = False
        if len(self.watched) == 1:  # Otherwise nobody knows which account it was.
            self.step.replaced = {account: seen.version for account, seen in self.watched.items()}


class Customer:
    """One client. It remembers what it has seen, and repeats each RAFT.ONCE until it has a reply."""

    def __init__(
        self, accounts: Accounts, name: bytes, rng: random.Random, *, once_in_multi: bool = False
    ) -> None:
        """No other client has this name. `once_in_multi`: some requests with RAFT.ONCE are transactions."""
        self._once_in_multi = once_in_multi
        self._accounts = accounts
        self._name = name
        self._rng = rng
        self._seen: dict[bytes, Seen] = {}
        self._sequence = 0  # Of the last request with RAFT.ONCE.
        self._once: Operation | None = None  # This request, while it has no reply.

    def draw(self, most: int, stamp: Callable[[], int]) -> list[Operation]:
        """Return up to `most` operations, which are to be sent in one piece.

        `stamp` returns the next number in the order of all events.
        """
        if self._once is not None:
            return [self._once]
        if self._rng.random() < 0.1:
            self._once = self._draw_once(Step(stamp()))
            operations = [self._once]
        else:
            operations = []
            for _ in range(self._rng.randint(1, most)):
                before = operations[-1].step if operations else None
                operations.append(self._draw_one(Step(stamp(), before=before)))
        self._accounts.operations += operations
        for operation in operations:
            operation.step.text = operation.text()
        return operations

    def answered(self, operation: Operation, replies: Sequence[Any] | None, returned: int) -> None:
        """Take the replies to the commands of an operation. None: EXEC did not run them."""
        operation.step.returned = returned
        if replies is None:
            operation.refused()
        else:
            for command, reply in zip(operation.commands, replies, strict=True):
                refused = isinstance(reply, Exception)
                assert not refused or str(reply).startswith("CHANGED "), f"{reply}: {operation.step}"
                operation.hear(command, reply)
                if b"EVAL" in command and not refused:
                    self._accounts.loaded.add(command[command.index(b"EVAL") + 1])
        self._seen = operation.seen() or self._seen
        if operation is self._once:
            self._once = None

    def refused(self, operation: Operation) -> None:
        """The operation will never run, unless it is sent again."""
        if operation is not self._once:
            operation.executed = False

    def failed(self, operation: Operation) -> None:
        """The operation has got a final error. If it is a request with RAFT.ONCE, no copy of it may run."""
        if operation is self._once:
            operation.executed, self._once = False, None

    def _draw_once(self, step: Step) -> Operation:
        """Return a request with RAFT.ONCE."""
        self._sequence += 1
        operation = self._change(step, accounts_max=1)
        [command] = operation.commands
        operation.commands = [(b"RAFT.ONCE", self._name, b"%d" % self._sequence, *command)]
        operation.atomic = self._once_in_multi and operation.number % 3 == 0
        return operation

    def _draw_one(self, step: Step) -> Operation:
        """Return a plain command, a transaction or a script. It may watch accounts."""
        rng = self._rng
        operation = self._read(step) if rng.random() < 0.3 else self._change(step)
        watched = rng.sample(sorted(self._seen), min(len(self._seen), rng.choice((0, 0, 0, 1, 1, 2))))
        operation.watched = {account: self._seen[account] for account in watched}
        if len(watched) == len(operation.commands) == 1 and rng.random() < 0.3:
            revision = b"%d" % self._seen[watched[0]].revision
            operation.commands = [(b"RAFT.IF", watched[0], revision, *operation.commands[0])]
        elif watched or len(operation.commands) > 1 or rng.random() < 0.3:
            operation.atomic = True
            others = [account for account in rng.sample(ACCOUNTS, 2) if account not in operation.accounts]
            operation.commands += [(b"LLEN", account) for account in others]
            operation.commands += [(b"RAFT.REVISION", account) for account in (*operation.accounts, *others)]
        return operation

    def _read(self, step: Step) -> Operation:
        return Operation(next(self._accounts.numbers), step, [(b"LLEN", self._rng.choice(ACCOUNTS))])

    def _change(self, step: Step, accounts_max: int = 2) -> Operation:
        """Return an operation that changes accounts, with plain commands or with a script."""
        rng, number = self._rng, next(self._accounts.numbers)
        if rng.random() < 0.5:
            accounts = rng.sample(ACCOUNTS, rng.randint(1, accounts_max))
            balances = [rng.randrange(BALANCES) for _ in accounts]
            commands: list[Command] = [
                (b"RPUSH", account, b"%d" % (BALANCES * number + balance))
                for account, balance in zip(accounts, balances, strict=True)
            ]
            return Operation(number, step, commands, accounts=accounts, run=lambda _old: balances)
        script = rng.choice(_SCRIPTS)
        accounts = rng.sample(ACCOUNTS, script.accounts)
        arguments = [rng.randrange(most) for most in script.arguments]
        words = [b"%d" % word for word in (len(accounts), number, *arguments)]
        call = [b"EVALSHA", sha1(script.text).hexdigest().encode()]
        if script.text not in self._accounts.loaded or rng.random() < 0.1:
            call = [b"EVAL", script.text]
        command = (*call, words[0], *accounts, *words[1:])
        return Operation(
            number, step, [command], accounts=accounts, run=lambda old: script.run(old, arguments)
        )


class Accounts:
    """The operations of all clients. Several threads may use it."""

    def __init__(self) -> None:
        self.numbers = count(1)
        self.operations: list[Operation] = []
        self.loaded: set[bytes] = set()
        """Scripts that every node must know, because EVAL was answered."""

    def check(self, read: Callable[[bytes], Sequence[bytes]]) -> None:
        """Check everything. `read` returns all entries of an account."""
        entries = {account: [int(entry) for entry in read(account)] for account in ACCOUNTS}
        steps = {operation.number: operation.step for operation in self.operations}
        for account, values in entries.items():
            for version, entry in enumerate(values, start=1):
                step = steps[entry // BALANCES]
                assert account not in step.made, f"{step} was executed twice"
                step.made[account] = version
        for operation in self.operations:
            _check_changes(operation, entries)
            for account, seen in operation.seen().items():
                step = steps[entries[account][seen.version - 1] // BALANCES] if seen.version else Step(0)
                assert step.revision in (None, seen.revision), f"{account!r} {seen}, {step}"
                step.revision = seen.revision
        check_order([operation.step for operation in self.operations])


def _check_changes(operation: Operation, entries: dict[bytes, list[int]]) -> None:
    """Check that an operation did what it should, for the versions that it found."""
    found, made, accounts = operation.step.found, operation.step.made, operation.accounts
    assert operation.executed in (None, bool(made)), f"the client was told otherwise: {operation.step}"
    if made:
        assert made.keys() == set(accounts), f"only a part was executed: {operation.step}"
        expected = {account: seen.version for account, seen in operation.watched.items()}
        expected |= {account: version - 1 for account, version in made.items()}
        assert found.items() <= (found | expected).items(), (
            f"it should have found {expected}: {operation.step}"
        )
        found |= expected
    for account, version in found.items():
        assert version <= len(entries[account]), f"version {version} of {account!r} is lost: {operation.step}"
    if found.keys() >= set(accounts):
        old = [(entries[account][found[account] - 1] if found[account] else 0) for account in accounts]
        new = [entries[account][made[account] - 1] for account in accounts if made]
        balances = operation.run([entry % BALANCES for entry in old])
        assert [entry % BALANCES for entry in new] == (balances or []), (
            f"{old} became {new}: {operation.step}"
        )
