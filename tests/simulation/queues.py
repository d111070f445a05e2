"""A model of the job queues that blocked clients wait for, and the check of what these clients are told.

The model runs each command on these keys in the order of the log, and must get the log's replies. So it knows
each state that the queues have had. A blocking command is linearizable if its reply is that of the command in
one of the states between its call and its reply. As in Redis, a client that is blocked differs in three ways:

* It ignores keys of another type.
* If one entry fills several of its keys, it may be served from any of them.
* XREADGROUP may get UNBLOCKED when its stream goes.

Each element is pushed once. So a reply with elements identifies the step of the log that took them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction
from respraft.raft.message import Index

DATABASE: Final = 8

Command = tuple[bytes, ...]

TAKERS: Final = (b"BLPOP", b"BLMPOP", b"BLMOVE", b"BZPOPMIN", b"XREADGROUP")

RELAY: Final = b"return redis.pcall(unpack(ARGV))"
"""A script that runs its arguments as a command."""


class Error(NamedTuple):
    """An error reply."""

    code: str


WRONGTYPE: Final = Error("WRONGTYPE")
NOGROUP: Final = Error("NOGROUP")
UNBLOCKED: Final = Error("UNBLOCKED")
TOO_MUCH: Final = Error("needs too much")
"""The command has reached the limit for work or for bytes."""


class Value(NamedTuple):
    """The value of a key."""

    type: str
    elements: tuple[bytes, ...] = ()
    """All members of a sorted set have the score 1. Entry n of a stream has the id 1-n."""
    delivered: int | None = None
    """How many entries of a stream its group has got. None: it has no group."""


State = Mapping[bytes, Value]


def as_modelled(reply: Any) -> Any:
    """Return a reply that hiredis has read in the form that the model has."""
    if isinstance(reply, Exception):
        return TOO_MUCH if TOO_MUCH.code in str(reply) else Error(str(reply).split()[0])
    return reply


def in_script(command: Command, keys: Sequence[bytes]) -> Command:
    """Return a script that names these keys, and does what the command does."""
    return b"EVAL", RELAY, b"%d" % len(keys), *keys, *command


def keys_of(command: Command) -> Sequence[bytes]:
    """Return the keys that a blocking command waits for."""
    if command[0] == b"BLMPOP":
        return command[3 : 3 + int(command[2])]
    if command[0] in (b"XREAD", b"XREADGROUP"):
        return command[-2:-1]
    return command[1:2] if command[0] == b"BLMOVE" else command[1:-1]


def run(state: State, command: Command, *, blocked: bool = False) -> tuple[State, Any]:
    """Return the next state and the reply. A blocking command that finds nothing returns None."""
    name = command[0]
    if name in (b"XREAD", b"XREADGROUP"):
        return _read_stream(state, command, blocked=blocked)
    if name not in TAKERS:
        return _produce(state, command)
    for key in keys_of(command):
        if key in state and state[key].type == ("sorted" if name == b"BZPOPMIN" else "list"):
            return _pop(state, command, key)
        if key in state and not blocked:
            return state, WRONGTYPE
    return state, None


def _with(state: State, key: bytes, value: Value | None) -> State:
    others = {name: other for name, other in state.items() if name != key}
    is_gone = value is None or (value.type in ("list", "sorted") and not value.elements)
    return others if is_gone else {**others, key: value}


def _count(command: Command, default: int) -> int:
    return int(command[command.index(b"COUNT") + 1]) if b"COUNT" in command else default


def _pop(state: State, command: Command, key: bytes) -> tuple[State, Any]:
    kind, elements, _ = state[key]
    count = _count(command, 1)
    after = _with(state, key, Value(kind, elements[count:]))
    if command[0] == b"BLMOVE":
        after, reply = _produce(after, (b"RPUSH", command[2], elements[0]))
        return (state, reply) if reply == WRONGTYPE else (after, elements[0])
    if command[0] == b"BLMPOP":
        return after, [key, list(elements[:count])]
    return after, [key, elements[0], b"1"] if kind == "sorted" else [key, elements[0]]


def _read_stream(state: State, command: Command, *, blocked: bool) -> tuple[State, Any]:
    key, in_group = command[-2], command[0] == b"XREADGROUP"
    stream = state.get(key)
    if stream is None or stream.type != "stream":
        if blocked:
            return state, UNBLOCKED if in_group else None
        return state, WRONGTYPE if stream is not None else NOGROUP if in_group else None
    start = stream.delivered if in_group else int(command[-1].partition(b"-")[2]) + 1
    if start is None:
        return state, NOGROUP
    found = stream.elements[start:][: _count(command, len(stream.elements))]
    if not found:
        return state, None
    entries = [[b"1-%d" % number, [b"job", element]] for number, element in enumerate(found, start)]
    after = _with(state, key, stream._replace(delivered=start + len(found))) if in_group else state
    return after, [[key, entries]]


def _produce(state: State, command: Command) -> tuple[State, Any]:
    name, key = command[0], command[2 if command[0] == b"XGROUP" else 1]
    if name == b"DEL":
        return _with(state, key, None), int(key in state)
    if name == b"SET":
        return _with(state, key, Value("string")), b"OK"
    kind = {b"RPUSH": "list", b"LPOP": "list", b"ZADD": "sorted", b"XADD": "stream", b"XGROUP": "stream"}[
        name
    ]
    value = state.get(key, Value(kind))
    elements = value.elements
    if value.type != kind:
        return state, WRONGTYPE
    if name == b"RPUSH":
        return _with(state, key, Value(kind, elements + command[2:])), len(elements) + len(command[2:])
    if name == b"LPOP":
        return _with(state, key, Value(kind, elements[1:])), elements[0] if elements else None
    if name == b"ZADD":
        return _with(state, key, Value(kind, tuple(sorted((*elements, command[3]))))), 1
    if name == b"XADD":
        return _with(state, key, value._replace(elements=(*elements, command[4]))), b"1-%d" % len(elements)
    if command[1] == b"CREATE":  # With `$` and MKSTREAM.
        if value.delivered is not None:
            return state, Error("BUSYGROUP")
        return _with(state, key, value._replace(delivered=len(elements))), b"OK"
    if key not in state:
        return state, Error("ERR")
    return _with(state, key, value._replace(delivered=None)), int(value.delivered is not None)


class _Step(NamedTuple):
    """A command of the log. Step n leads from state n to state n + 1."""

    index: Index
    command: Command
    reply: Any


@dataclass(slots=True, eq=False)
class Call:
    """A blocking command of a client. The numbers are those of states."""

    command: Command
    start: int
    """The newest state when the client sent it."""
    late: int | None = None
    """The newest state shortly before its timeout, or when the client was unblocked."""


class Queues:
    def __init__(self) -> None:
        self.states: list[State] = [{}]
        self._steps: list[_Step] = []
        self._unclaimed: dict[int, None] = {}  # Steps that took elements which no client has received.
        self._unknown: list[Call] = []

    @property
    def newest(self) -> int:
        """The number of the newest state that any node has."""
        return len(self._steps)

    def executed(self, index: Index, command: Command, reply: Any) -> None:
        """The log has the next command on the queues."""
        reply = as_modelled(reply)
        if command[0] == TRANSACTION:
            commands = decode_transaction(list(command)).commands
            if isinstance(reply, list):
                for inner, inner_reply in zip(commands, reply, strict=True):
                    self.executed(index, tuple(inner), inner_reply)
            return
        if command[:2] == (b"EVAL", RELAY):
            command = command[3 + int(command[2]) :]
        state = self.states[-1]
        if reply not in (TOO_MUCH, Error("ERR")):  # Neither changes anything.
            state, right = run(state, command)
            assert reply == right, f"entry {index}: {command} returns {reply}, and in the model {right}"
        if command[0] in TAKERS and state is not self.states[-1]:
            self._unclaimed[self.newest] = None
        self._steps.append(_Step(index, command, reply))
        self.states.append(state)

    def unknown(self, call: Call) -> None:
        """A client does not know the outcome. Its command may take elements once, at any later time."""
        self._unknown.append(call)

    def answered(self, call: Call, reply: Any, end: int) -> None:
        """A client got a reply when `end` was the newest state."""
        command, numbers = call.command, range(call.start, end + 1)
        if reply == TOO_MUCH:
            steps = self._steps[call.start : end]
            fits = any(step.reply == reply and step.command[0] == command[0] for step in steps)
        elif reply is None:
            assert call.late is not None, f"{command} returns nil before its timeout"
            late = max(call.late, self._blocked_from(call, end))
            fits = any(run(state, command, blocked=True)[1] is None for state in self.states[late : end + 1])
        elif isinstance(reply, Error) or command[0] not in TAKERS:
            blocked_from = self._blocked_from(call, end)
            fits = any(
                run(self.states[number], command, blocked=blocked)[1] == reply
                for number in numbers
                for blocked in {False, number > blocked_from}
            )
        else:
            takes = [each for each in self._unclaimed if each < end and self._steps[each].reply == reply]
            assert takes, f"{command} returns {reply}, which the log has not taken, or another client has got"
            del self._unclaimed[takes[0]]
            fits = self._explains(call, takes[0])
        assert fits, "\n  ".join(
            [f"{command} returns {reply!s:.300}, which none of these states explains:"]
            + [f"{self.states[number]!s:.400}" for number in numbers[-10:]]
        )

    def finish(self) -> None:
        """Each element that nobody has received must have been taken for a client without a known outcome."""
        taken_for: dict[Call, int] = {}

        def assign(number: int, tried: set[Call]) -> bool:
            for call in self._unknown:
                if call not in tried and self._explains(call, number):
                    tried.add(call)
                    if call not in taken_for or assign(taken_for[call], tried):
                        taken_for[call] = number
                        return True
            return False

        for number in self._unclaimed:
            assert assign(number, set()), f"no client has received the reply of {self._steps[number]!s:.500}"

    def _blocked_from(self, call: Call, end: int) -> int:
        """Return the first state in which a command finds nothing; `end` + 1 if there is none up to `end`."""
        numbers = range(call.start, end + 1)
        return next((each for each in numbers if run(self.states[each], call.command)[1] is None), end + 1)

    def _explains(self, call: Call, number: int) -> bool:
        """Tell whether the command of a client does what this step did."""
        step, state, command = self._steps[number], self.states[number], call.command
        if number < call.start or command[0] != step.command[0]:
            return False
        if command[0] == b"XREADGROUP" and command[3] != step.command[3]:  # Each call has its own consumer.
            return False
        did = self.states[number + 1], step.reply
        if run(state, command) == did:
            return True
        if self._blocked_from(call, number) > number:
            return False
        [key] = [each for each in keys_of(step.command) if state.get(each) != did[0].get(each)][:1]
        filled = self._last_change(key, step.index)
        rivals = [
            each for each in keys_of(command) if each != key and self._last_change(each, step.index) == filled
        ]
        before, after = (
            {name: value for name, value in each.items() if name not in rivals} for each in (state, did[0])
        )
        return did == run(state, command, blocked=True) or (after, step.reply) == run(
            before, command, blocked=True
        )

    def _last_change(self, key: bytes, index: Index) -> Index:
        """Return the last entry before `index` that has changed a key."""
        for number in reversed(range(self.newest)):
            changed = self.states[number].get(key) != self.states[number + 1].get(key)
            if changed and self._steps[number].index < index:
                return self._steps[number].index
        return 0
