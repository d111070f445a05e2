"""How a command is defined: `@command(...)` above its function.

    @command("HSET", arity=-4, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
    def hset(context: Context, args: Args) -> Reply:
        \"\"\"Set fields; return how many of them are new.\"\"\"

Arity, flags and key positions have the meaning that they have in Redis's COMMAND INFO. Arity checks, routing
and COMMAND derive from them. What else Redis publishes about its commands is data
(`catalog/documentation.py`).

A subcommand has the name `CLIENT|KILL`. `catalog/table.py` makes the command CLIENT out of its subcommands.
"""

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from types import ModuleType
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from respraft.engine.blocking import Waits
from respraft.engine.budget import READ_WORK_MAX, WRITE_WORK_MAX
from respraft.engine.context import Context
from respraft.keyspace.types.intset import integer_of
from respraft.resp.errors import ReplyError, too_many_arguments, wrong_arity
from respraft.resp.replies import Reply

Args: TypeAlias = list[bytes]
"""The arguments of a command as the client sent them. args[0] is the command's name."""

SeriesFunction: TypeAlias = Callable[[Context, list[list[bytes]]], list[Reply]]
"""Runs many calls of a command at once. All calls have the same number of arguments, and their first argument
is their only key.

It gets the first arguments of all calls, their second arguments, and so on. It returns replies to the first
calls, to as many as it has run. The command's function runs the other calls, and all calls if they are few.
So replies, state and effects must not depend on who runs a call: nodes differ in this. It must not build more
than the calls have sent.
"""

Function = TypeVar("Function", bound=Callable[..., Any])

DESTRUCTIVE: Final = {
    b"FLUSHALL": 0,
    b"FLUSHDB": 0,
    b"SWAPDB": 2,
    b"FT.DROPINDEX": 2,
    b"SCRIPT|FLUSH": 0,
    b"FUNCTION|DELETE": 1,
    b"FUNCTION|FLUSH": 0,
    b"FUNCTION|LOAD": 0,
    b"FUNCTION|RESTORE": 0,
    b"RAFT.IMPORT|BEGIN": 0,
}
"""The writes that the audit trail has, each with the number of arguments that it shows."""


class Kind(Enum):
    """Where a command runs."""

    READ = "read"  # On the state of the node that the client asked, behind a read barrier.
    WRITE = "write"  # On every node, when the log entry is applied.
    LOCAL = "local"  # In server/, on the connection and the node.
    ANYWHERE = "anywhere"  # With reads, or as a local command: the reply depends on the arguments only.


WRITE: Final = 1 << 0
READONLY: Final = 1 << 1
DENY_OOM: Final = 1 << 2
ADMIN: Final = 1 << 3
PUBSUB: Final = 1 << 4
NO_SCRIPT: Final = 1 << 5
BLOCKING: Final = 1 << 6
LOADING: Final = 1 << 7
STALE: Final = 1 << 8
SKIP_MONITOR: Final = 1 << 9
SKIP_SLOWLOG: Final = 1 << 10
ASKING: Final = 1 << 11
FAST: Final = 1 << 12
NO_AUTH: Final = 1 << 13
NO_MANDATORY_KEYS: Final = 1 << 14
NO_ASYNC_LOADING: Final = 1 << 15
NO_MULTI: Final = 1 << 16
MOVABLE_KEYS: Final = 1 << 17
ALLOW_BUSY: Final = 1 << 18

CALLS: Final = 1 << 19
"""The command runs another one, which may have this flag, too. COMMAND INFO does not show this flag."""

INTERNAL: Final = 1 << 20
"""Only the server itself puts the command into a batch, after it has checked the user's access."""

UNMETERED: Final = 1 << 21
"""SELECT and TIME in a script: they are not charged, counted or shown by MONITOR."""

RETURNS_DATA: Final = 1 << 22
"""It reads data to return it, or expands it. So the limit for the bytes that it reads holds in a worker,
too: its reply would be refused anyway."""

DRAWS: Final = 1 << 23
"""Without a log entry it uses the node's random numbers or clock. So a script that calls it needs one."""

WRAPS: Final = 1 << 24
WRAPPER_ARGUMENTS: Final = 3
"""It runs the command that follows after so many words. It has the flag CALLS, too."""

BY_PREFIX: Final = 1 << 25
"""It names no keys, but uses those of a search index. So its function needs the user, also in a read."""

REFUSES_WHOLE: Final = 1 << 26
"""Only for scripts: it may return an error with `refuses_whole`. That undoes a script which passes it on."""

FLAG_NAMES: Final = {
    WRITE: "write",
    READONLY: "readonly",
    DENY_OOM: "denyoom",
    ADMIN: "admin",
    PUBSUB: "pubsub",
    NO_SCRIPT: "noscript",
    BLOCKING: "blocking",
    LOADING: "loading",
    STALE: "stale",
    SKIP_MONITOR: "skip_monitor",
    SKIP_SLOWLOG: "skip_slowlog",
    ASKING: "asking",
    FAST: "fast",
    NO_AUTH: "no_auth",
    NO_MANDATORY_KEYS: "no_mandatory_keys",
    NO_ASYNC_LOADING: "no_async_loading",
    NO_MULTI: "no_multi",
    MOVABLE_KEYS: "movablekeys",
    ALLOW_BUSY: "allow_busy",
}
"""The flags' names in COMMAND INFO, in Redis's order."""


class KeyRange(NamedTuple):
    """Which arguments are keys. Positions count from the name (0), negative ones from the end."""

    first: int
    last: int
    step: int


NO_KEYS: Final = KeyRange(0, 0, 0)
FIRST: Final = KeyRange(1, 1, 1)
FIRST_TWO: Final = KeyRange(1, 2, 1)
SECOND: Final = KeyRange(2, 2, 1)
ALL: Final = KeyRange(1, -1, 1)
ALL_BUT_LAST: Final = KeyRange(1, -2, 1)
EVERY_OTHER: Final = KeyRange(1, -1, 2)


class Pushes(NamedTuple):
    """The key to which a command adds elements. A client that is blocked on it is tried in the same entry."""

    position: int
    type: int


MoreKeys: TypeAlias = Callable[[Args], list[bytes]]
"""Finds keys among the arguments of a command. It must not raise an exception, whatever the arguments are."""

COUNT_DIGITS: Final = 10
"""A number of keys has fewer digits."""


def counted(position: int, step: int = 1) -> MoreKeys:
    """Return a function that finds keys after their number: ZUNION numkeys key [key ...].

    Args:
        position: Of the number.
        step: From one key to the next.
    """

    def find(args: Args) -> list[bytes]:
        number = args[position]
        count = (integer_of(number) or int(number)) if number.isdigit() and len(number) < COUNT_DIGITS else 0
        words = args[position + 1 : position + 1 + count * step]
        return words if step == 1 else words[::step]

    return find


LOCAL_ELEMENTS_MAX: Final = 10_000

LOCAL_OPTIONS_MAX: Final = 10
"""A local command may have so many more arguments, because its arity does not cover all before its list."""

NAMES_MAX: Final = 100_000
"""For a local command with a list of keys or channels that an application can make as long as it likes. Some
clients send all their channels in one SUBSCRIBE when they connect again."""

ELEMENTS_MAX: Final = {
    Kind.READ: READ_WORK_MAX,
    Kind.WRITE: WRITE_WORK_MAX,
    Kind.LOCAL: LOCAL_ELEMENTS_MAX,
    Kind.ANYWHERE: 1000,
}
"""How many keys, pairs or options one command may name. The work for each of them is bounded, so this limit
bounds the work of the command before it runs. A read or write with more is a long command."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """All that the server must know of a command to run it."""

    name: bytes
    """Upper-case: `GET`, `CLIENT|KILL`."""
    arity: int
    """Number of arguments, the name included. Negative: the least number."""
    kind: Kind
    function: Callable[..., Any] | None = None
    """None if the command exists only through its subcommands."""
    series: SeriesFunction | None = None
    waits: Waits | None = None
    pushes: Pushes | None = None
    flags: int = 0
    keys: KeyRange = NO_KEYS
    more_keys: MoreKeys | None = None
    elements_max: int = 0
    """Instead of `ELEMENTS_MAX`, for a command that divides its work."""
    level: int = 1
    """Feature level of the cluster from which the command may be used."""
    earlier_arity: int = 0
    """The arity below `level`. 0: the command does not exist there."""
    work: int = 0
    """See `work_of`."""
    work_each: int = 0
    """What each argument beyond the least number adds to it."""
    documentation: Mapping[str, Any] | None = None
    """See `command`."""
    differs: bool = False
    """See `command`."""
    checks_arity: bool = False
    """The function checks the number of arguments itself. EXEC does this, to end its transaction."""
    subcommands: Mapping[bytes, Definition] = field(default_factory=dict)
    """By their first argument, upper-case."""
    args_min: int = field(init=False)
    args_max: int = field(init=False)
    may_exceed: bool = field(init=False)
    """With more than `args_max` arguments it is a long command, and not a malformed one."""
    returns_data: bool = field(init=False)
    is_destructive: bool = field(init=False)

    def __post_init__(self) -> None:
        has_data = self.flags & (WRITE | READONLY | CALLS) != 0 and self.kind is not Kind.LOCAL
        object.__setattr__(self, "may_exceed", self.arity < 0 and has_data)
        object.__setattr__(self, "returns_data", self.flags & RETURNS_DATA != 0)
        object.__setattr__(self, "is_destructive", self.name in DESTRUCTIVE)
        object.__setattr__(self, "args_min", abs(self.arity))
        step = max(1, self.keys.step)
        most = -self.arity - step + (self.elements_max or ELEMENTS_MAX[self.kind]) * step
        if self.kind is Kind.LOCAL:
            most += LOCAL_OPTIONS_MAX
        if self.arity > 0:
            most = sys.maxsize if self.checks_arity else self.arity
        object.__setattr__(self, "args_max", most)

    @property
    def full_name(self) -> str:
        """Return the name as COMMAND and error texts spell it."""
        return self.name.decode("ascii").lower()

    def level_for(self, args: Args) -> int:
        """Return the feature level that a call needs."""
        earlier = self.earlier_arity
        return 1 if len(args) == earlier or 0 < -earlier <= len(args) else self.level

    def work_of(self, args: Args) -> int:
        """Return the work of a call besides what its function counts (`Budget.spend`).

        In a transaction or a script, it counts against the limit. A log entry ends early because of it.
        """
        return self.work + self.work_each * (len(args) - self.args_min)

    def refuse_length(self, count: int) -> ReplyError:
        """Return the error for a command that has too few or too many arguments."""
        if self.arity < 0 and count > self.args_max:
            return too_many_arguments(self.full_name, self.args_max - 1)
        return wrong_arity(self.full_name)


def keys_of(definition: Definition, args: Args) -> list[bytes]:
    """Return the keys among the arguments of a command. Their number has been checked."""
    if definition.keys is FIRST and definition.more_keys is None:
        return args[1:2]
    first, last, step = definition.keys
    keys = args[first : len(args) + last + 1 if last < 0 else last + 1 : step] if step else []
    return keys if definition.more_keys is None else keys + definition.more_keys(args)


def command(
    name: str,
    *,
    arity: int,
    flags: int = 0,
    keys: KeyRange = NO_KEYS,
    more_keys: MoreKeys | None = None,
    kind: Kind | None = None,
    elements_max: int = 0,
    level: int = 1,
    earlier_arity: int = 0,
    work: int = 0,
    work_each: int = 0,
    series: SeriesFunction | None = None,
    waits: Waits | None = None,
    pushes: Pushes | None = None,
    checks_arity: bool = False,
    documentation: Mapping[str, Any] | None = None,
    differs: bool = False,
) -> Callable[[Function], Function]:
    """Define the command whose work the decorated function does. One function may have several names.

    The function takes a Context and the arguments of the command, and returns the reply. Functions of local
    commands take the server, the client and the arguments. Either may raise ReplyError, and has then changed
    nothing.

    Args:
        name: Upper-case: `GET`, `CLIENT|KILL`.
        arity: Number of arguments, the name included. Negative: the least number.
        flags: Redis's flags for the command.
        keys: Which arguments are keys.
        more_keys: Returns the keys whose positions depend on the arguments: see `counted`.
        kind: Where the command runs. By default the flags WRITE and READONLY decide. A command with neither
            flag is local.
        level: Feature level of the cluster from which the command may be used.
        earlier_arity: For a command that gets more arguments at `level`: its arity below that level.
        work: Elements that are touched in the time of one call: about one for 3 us, less one. 0 if it has a
            series function. `make costly` measures whether it is enough.
        work_each: What each argument beyond the least number adds to it.
        series: Runs many calls of the command at once: see `SeriesFunction`.
        waits: For commands that wait for a key.
        pushes: For commands that add elements for which blocked clients wait.
        checks_arity: The function refuses a wrong number of arguments.
        documentation: What COMMAND DOCS says, for commands that Redis does not have
            (`catalog/documentation.py`).
        differs: Redis's summary would mislead. docs/commands.md prints the function's docstring in its place,
            so write that for users. COMMAND DOCS keeps the summary.
    """
    if kind is None:
        kind = Kind.WRITE if flags & WRITE else Kind.READ if flags & READONLY else Kind.LOCAL

    def define(function: Function) -> Function:
        definition = Definition(
            name=name.encode("ascii"),
            arity=arity,
            kind=kind,
            function=function,
            series=series,
            waits=waits,
            pushes=pushes,
            flags=flags | MOVABLE_KEYS if more_keys else flags,
            keys=keys,
            more_keys=more_keys,
            elements_max=elements_max,
            checks_arity=checks_arity,
            level=level,
            earlier_arity=earlier_arity,
            work=work,
            work_each=work_each,
            documentation=documentation,
            differs=differs,
        )
        _defined.setdefault(function.__module__, []).append(definition)
        return function

    return define


_defined: Final[dict[str, list[Definition]]] = {}
"""By the name of the module that defines them."""


def defined() -> list[Definition]:
    """Return the commands of all modules that are in use."""
    return [definition for definitions in _defined.values() for definition in definitions]


def defined_in(*modules: ModuleType) -> tuple[Definition, ...]:
    """Return the commands that modules define, in the order of their functions."""
    return tuple(definition for module in modules for definition in _defined.get(module.__name__, []))
