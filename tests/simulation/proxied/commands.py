"""The commands of one connection, each with the check of its reply.

Most of them use keys that no other connection has. So a small model knows each reply, and it shows if a
command is lost, runs twice, runs out of order, or runs in another database, protocol or account.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from tests.simulation.proxied import events
from tests.simulation.proxied.history import (
    CHANNELS,
    COUNTER,
    LISTS,
    PATTERN,
    SHARED,
    SORTED,
    STREAM,
    TAKEN,
    History,
    Subscription,
    tokens_in,
)
from tests.simulation.proxied.order import ORDERED
from tests.simulation.proxied.times import ASKS_TIME
from tests.simulation.queues import Command, Error, in_script

DATABASES: Final = (SHARED, SHARED + 1)
USER: Final = b"app"
ROTATED: Final = b"rotated"
"""A user whose password changes during some runs."""
PASSWORD: Final = b"secret"
DROPPED: Final = Error("DROPPED")
LARGE_BYTES: Final = 3000
ECHO_BYTES: Final = 300

CACHED: Final = (b"cached:a", b"cached:b", b"cached:c")
CACHED_VALUE: Final = b"cacheable"
"""The values of these keys begin so."""

REDIRECT: Final = b"REDIRECT"
TRACKING_MODES: Final = (
    *(b"ON", b"ON", b"ON NOLOOP", b"ON OPTIN", b"ON OPTIN", b"ON OPTOUT"),
    *(b"ON BCAST", b"ON BCAST PREFIX other PREFIX cached: NOLOOP", REDIRECT),
)

PUBLISHER: Final = b"return redis.call('PUBLISH', ARGV[1], ARGV[2])"
"""All nodes and the reference must agree on its reply."""

SCRIPT: Final = (
    b"if ARGV[1] then return redis.call('APPEND', KEYS[1], ARGV[1]) end return redis.call('STRLEN', KEYS[1])"
)
"""It seldom writes, so nodes run it speculatively."""

KINDS: Final = (
    *("pipeline", "around", "series", "transaction", "watch", "script", "setting", "silent"),
    *("push", "pop", "tail", "publish", "subscribe", "appends"),
)
"""Each is a method of `Commands`."""

_ON_SHARED_KEYS: Final = (
    "push",
    "pop",
    "tail",
    "feed",
    "append",
    "appends",
    "cache",
    "fill",
    "change",
    "change_all",
    "event",
)


class Step(NamedTuple):
    command: Command
    check: Callable[[Any], None]
    is_silent: bool = False
    """It gets no reply. `check` is called before that of the next reply."""
    runs: tuple[Command, ...] | None = None
    """What it executes, if not itself."""

    def executed(self) -> tuple[Command, ...]:
        return (self.command,) if self.runs is None else self.runs

    def ordered(self) -> list[bytes]:
        """Return the tokens that it appends to `ORDERED`."""
        return [command[-1] for command in self.executed() if ORDERED in command]


class Commands:
    def __init__(self, number: int, history: History, rng: random.Random, now_s: Callable[[], float]) -> None:
        self.may_log_in = False
        self.subscriptions: dict[bytes, Subscription] = {}
        """Those that are confirmed."""
        self.following: dict[bytes, events.Following] = {}
        """The same, for keyspace notifications."""
        self.tracking = b""
        """One of `TRACKING_MODES`."""
        self.cache: dict[bytes, bytes | None] = {}
        self.is_rotated = False
        """Whether it logs in as `ROTATED`."""
        self._history, self._rng, self._now_s = history, rng, now_s
        self._journal, self._value, self._number, self._scores = (
            b"%s:%d" % (name, number) for name in (b"journal", b"value", b"number", b"scores")
        )
        self._keys: dict[tuple[int, bytes], bytes] = {}  # After the commands that are answered.
        # The connection after the commands that are drawn:
        self._database, self._protocol = 0, 2
        self._user, self._name = b"default", None
        self._subscribed: list[bytes] = []
        self._has_watched = False

    def opening(self, *, needs_password: bool) -> list[Step]:
        """Return what a driver sends first."""
        steps = [_fixed(b"OK", b"AUTH", PASSWORD)] if needs_password else []
        if self.tracking:
            steps += [self._hello(3), self._select(SHARED)]
            track = _fixed(b"OK", b"CLIENT", b"TRACKING", *self.tracking.split())
            return steps if self.tracking == REDIRECT else [*steps, track]
        return [*steps, *([self._hello()] if self._rng.random() < 0.7 else []), self._select(SHARED)]

    def draw(self, kind: str) -> list[Step]:
        """Return the next commands."""
        if self._subscribed and self._protocol == 2 and kind not in ("subscribe", "follow"):
            token = self._history.token()
            return [_fixed([b"pong", token], b"PING", token)]
        needs_select = kind in _ON_SHARED_KEYS and self._database != SHARED
        return [*([self._select(SHARED)] if needs_select else []), *getattr(self, f"_{kind}")()]

    def finish(self, read: Callable[..., Any], unanswered: Sequence[Command], *, may_skip: bool) -> None:
        """Compare with the final state. Of the unanswered commands, the first few may have run."""
        open_tokens = tokens_in([command for command in unanswered if self._journal in command])
        ran = []
        for database in DATABASES:
            stored = read(database, (b"GET", self._journal)) or b""
            known = self._keys.get((database, self._journal), b"")
            assert stored.startswith(known), f"{self._journal!r} is {stored!r}, and was {known!r}"
            rest = tokens_in(stored[len(known) :])
            assert rest == [each for each in open_tokens if each in rest], (
                f"{rest} have run twice or out of order: only {open_tokens} have no reply"
            )
            ran += rest
            for key in () if unanswered else (self._value, self._number):
                assert read(database, (b"GET", key)) == self._keys.get((database, key)), f"{key!r} differs"
        if not may_skip and not self._has_watched:
            due = [each for each in open_tokens if each in ran or each not in self._history.dropped]
            assert {*ran} == {*due[: len(ran)]}, f"{ran} have run, but not the earlier ones of {due}"

    # -- The connection's own keys -------------------------------------------------------------------

    def _pipeline(self) -> list[Step]:
        return [self._any() for _ in range(self._rng.choice((1, 2, 4, 8)))]

    def _around(self) -> list[Step]:
        """A read and a write of one key, which a local command puts into different bundles."""
        steps = [self._own(b"STRLEN", self._journal), self._select(self._database)]
        return [*steps, self._own(b"APPEND", self._journal, self._history.token())]

    def _series(self) -> list[Step]:
        command = self._rng.choice(((b"INCR", self._number), (b"SET", self._value, self._history.token())))
        return [self._own(*command) for _ in range(self._rng.choice((8, 20, 40)))]

    def _script(self) -> list[Step]:
        arguments = [self._history.token()] if self._rng.random() < 0.15 else []
        return [self._own(b"EVAL", SCRIPT, b"1", self._journal, *arguments)]

    def _echoes(self) -> list[Step]:
        return [self._own(b"ECHO", bytes(ECHO_BYTES)), self._select(self._database)] * 2

    def _any(self) -> Step:
        rng, token = self._rng, self._history.token()
        if self._database == SHARED and rng.random() < 0.3:
            return rng.choice((*[self._count, self._ordered] * 2, self._message, self._element))()
        choices = (
            *[(b"APPEND", self._journal, token)] * 3,
            *[(b"STRLEN", self._journal)] * 2,
            (b"GET", rng.choice((self._journal, self._value, self._number))),
            (b"SET", self._value, token.ljust(rng.choice((0, 0, LARGE_BYTES)), b"."), b"GET"),
            (b"GETDEL", self._value),
            (b"INCR", self._number),
            (b"ZINCRBY", self._scores, b"1", b"member"),
            (b"EVAL", SCRIPT + b" ", b"1", self._journal, token),
            (b"INCRBY", self._number, token),
            (b"ECHO", token),
        )
        return self._own(*rng.choice(choices))

    def _own(self, *command: bytes) -> Step:
        run = partial(self._run, self._database, self._protocol, command)
        return Step(command, lambda reply: _expect(run(), command, reply))

    def _run(self, database: int, protocol: int, command: Command) -> Any:
        """Run a command in the model."""
        if command[0] == b"EVAL":
            command = (b"APPEND" if command[4:] else b"STRLEN", *command[3:])
        name, key = command[0], (database, command[1])
        old = self._keys.get(key)
        if name == b"APPEND":
            self._keys[key] = (old or b"") + command[2]
            return len(self._keys[key])
        if name == b"SET":
            self._keys[key] = command[2]
            return old if command[3:] else b"OK"
        if name in (b"INCR", b"ZINCRBY"):
            self._keys[key] = new = b"%d" % (int(old or 0) + 1)
            return int(new) if name == b"INCR" else float(new) if protocol == 3 else new
        if name == b"GETDEL":
            return self._keys.pop(key, None)
        return {b"GET": old, b"STRLEN": len(old or b""), b"ECHO": command[1], b"INCRBY": Error("ERR")}[name]

    # -- Transactions --------------------------------------------------------------------------------

    def _transaction(self, *, may_abort: bool = False) -> list[Step]:
        inner = [self._any() for _ in range(self._rng.randint(1, 3))]
        before, after = self._database, []
        if self._rng.random() < 0.3:
            inner += [self._select(self._rng.choice(DATABASES)), self._any()]
            if may_abort or self._history.has_drops:  # Then the database would depend on the reply.
                after = [self._select(before)]
        return [*self._multi(inner, may_abort=may_abort), *after]

    def _multi(self, inner: list[Step], *, may_abort: bool = False) -> list[Step]:
        def check(replies: Any) -> None:
            if replies == [DROPPED] or (may_abort and replies is None and self._history.has_watch_limits):
                return
            assert replies is not None, "EXEC gets nil, although no watched key has changed"
            assert type(replies) is list and len(replies) == len(inner), f"EXEC gets {replies!r:.300}"
            for step, reply in zip(inner, replies, strict=True):
                step.check(reply)

        queued = [_fixed(b"QUEUED", *step.command)._replace(runs=()) for step in inner]
        execute = Step((b"EXEC",), check, runs=tuple(step.command for step in inner))
        return [_fixed(b"OK", b"MULTI"), *queued, execute]

    def _watch(self) -> list[Step]:
        """A change of the key must abort the transaction. A change of node must not."""
        self._has_watched = True
        if self._history.has_drops or self._rng.random() < 0.5:
            steps = [_fixed(b"OK", b"WATCH", self._number), self._own(b"GET", self._number)]
            return [*steps, *self._transaction(may_abort=True)]
        return [
            _fixed(b"OK", b"WATCH", self._number),
            self._own(b"INCR", self._number),
            _fixed(b"OK", b"MULTI"),
            _fixed(b"QUEUED", b"INCR", self._number),
            _fixed(None, b"EXEC"),
        ]

    def _create(self) -> list[Step]:
        """Create a key unless it exists. Sometimes it comes and goes first."""
        rng, key = self._rng, b"job" + self._history.token()
        others = [b"never" + self._history.token() for _ in range(rng.choice((0, 0, 5)))]
        steps = [*(_fixed(b"OK", b"WATCH", *keys) for keys in (others, [key]) if keys), *self._scratch()]
        if self._history.has_drops or rng.random() < 0.7:
            return [*steps, *self._multi([_fixed(1, b"SETNX", key, b"1")], may_abort=True)]
        comes = rng.choice(
            (
                [_fixed(b"OK", b"SET", key, b"1"), _fixed(1, b"DEL", key)],
                [_fixed(b"OK", b"SET", key, b"1", b"PX", b"1")],
            )
        )

        def check(reply: Any) -> None:
            assert reply is None, "EXEC does not notice that a watched key has come and gone"

        return [*steps, *comes, *self._scratch(), _fixed(b"OK", b"MULTI"), Step((b"EXEC",), check)]

    def _scratch(self) -> list[Step]:
        """Keys that nobody watches come and go."""
        keys = [b"scratch" + self._history.token() for _ in range(self._rng.choice((1, 4)))]
        steps = [_fixed(b"OK", b"SET", key, b"1", b"PX", b"1") for key in keys]
        return [*steps, Step((b"DEL", *keys[:2]), lambda _count: None)]

    def _time(self) -> list[Step]:
        script = Step((b"EVAL", ASKS_TIME, b"0"), self._history.times.told)
        transaction = self._multi([Step((b"TIME",), self._history.times.told), script, self._any()])
        return [script] * self._rng.randint(1, 3) if self._rng.random() < 0.5 else transaction

    # -- The state of the connection -----------------------------------------------------------------

    def _setting(self) -> list[Step]:
        steps = [_fixed(self._user, b"ACL", b"WHOAMI"), _fixed(self._name, b"CLIENT", b"GETNAME")]
        way = self._rng.randrange(4)
        if way == 0 and not self._subscribed:
            return [*steps, self._hello()]
        if way == 1 and self.may_log_in:
            self._user = self._rng.choice((USER, USER, b"default"))
            return [*steps, _fixed(b"OK", b"AUTH", self._user, PASSWORD)]
        if way == 2:
            self._name = self._history.token()
            return [*steps, _fixed(b"OK", b"CLIENT", b"SETNAME", self._name)]
        return [*steps, self._select(self._rng.choice(DATABASES))]

    def _login(self) -> list[Step]:
        user = self._rng.choice((None, USER, ROTATED, ROTATED))
        if self._history.has_changed_password and (self.is_rotated or user == ROTATED):
            return []
        self._user, self.is_rotated = user or self._user, self.is_rotated or user == ROTATED
        return [_fixed(b"OK", b"AUTH", user, PASSWORD)] if user else []

    def _select(self, database: int) -> Step:
        self._database = database
        return _fixed(b"OK", b"SELECT", b"%d" % database)

    def _hello(self, protocol: int = 0) -> Step:
        self._protocol = protocol = protocol or self._rng.choice((2, 3, 3))
        command = (b"HELLO", b"%d" % protocol)
        if self.may_log_in and self._rng.random() < 0.3:
            self._user, command = USER, (*command, b"AUTH", USER, PASSWORD)
        return Step(command, lambda reply: _expect(dict if protocol == 3 else list, command, type(reply)))

    def _silent(self) -> list[Step]:
        def append() -> Step:
            command = (b"APPEND", self._journal, self._history.token())
            run = partial(self._run, self._database, self._protocol, command)
            return Step(command, lambda _: command[2] in self._history.dropped or run(), is_silent=True)

        mode = self._rng.choice((b"OFF", b"SKIP"))
        steps = [Step((b"CLIENT", b"REPLY", mode), lambda _: None, is_silent=True), append()]
        if mode == b"OFF":
            steps += [append(), _fixed(b"OK", b"CLIENT", b"REPLY", b"ON")]
        return [*steps, self._own(b"STRLEN", self._journal)]

    # -- Shared keys ---------------------------------------------------------------------------------

    def _count(self) -> Step:
        name, known = self._rng.choice((b"INCR", b"GET")), self._history.highest_count
        counted = partial(self._history.counted, is_increment=name == b"INCR")
        return Step((name, COUNTER), lambda reply: counted(int(reply or 0), known))

    def _ordered(self) -> Step:
        token = self._history.token()
        words = (b"EVAL", SCRIPT + b" ", b"1") if self._rng.random() < 0.1 else (b"APPEND",)
        command = (*words, ORDERED, token)
        return Step(command, lambda reply: _expect(self._history.order.ran.get(token), command, reply))

    def _append(self) -> list[Step]:
        return [self._ordered()]

    def _step(self) -> list[Step]:
        """A write that takes a commit of its own."""
        return [self._ordered(), self._select(SHARED)]

    def _read_step(self) -> list[Step]:
        return [self._own(b"STRLEN", self._journal), self._select(self._database)]

    def _appends(self) -> list[Step]:
        """A pipeline, a transaction, or two bundles."""
        first, second = self._ordered(), self._ordered()
        watch = [_fixed(b"OK", b"WATCH", b"absent")] * (not self._history.has_watch_limits)
        return self._rng.choice(
            (
                [first, second],
                self._multi([first, second]),
                [first, self._select(SHARED), second],
                [*watch, *self._multi([first, second])],
            )
        )

    def _push(self) -> list[Step]:
        return [self._element() for _ in range(self._rng.randint(1, 4))]

    def _feed(self) -> list[Step]:
        return [self._element(key) for key in (*LISTS, SORTED, STREAM)]

    def _element(self, key: bytes = b"") -> Step:
        key, token = key or self._rng.choice((*LISTS, *LISTS, SORTED, STREAM)), self._history.token()
        if key == STREAM:
            return Step((b"XADD", key, b"1-*", b"job", token), partial(self._history.saw_entry, token=token))

        def check(reply: Any) -> None:
            assert type(reply) is int and reply > 0, f"the push of {token!r} gets {reply!r}"
            self._history.pushed.add(token)

        push = (b"ZADD", key, b"1", token) if key == SORTED else (b"RPUSH", key, token)
        return Step(in_script(push, (*LISTS, SORTED)) if self._rng.random() < 0.3 else push, check)

    def _pop(self) -> list[Step]:
        timeout, key = self._rng.choice((b"0", b"0.05", b"0.5")), self._rng.choice(LISTS)
        choices = (
            *[(b"BLPOP", key, timeout)] * 2,
            *[(b"BLPOP", *LISTS, timeout)] * 2,
            (b"BLMPOP", timeout, b"2", *LISTS, b"LEFT"),
            (b"BLMOVE", key, TAKEN, b"LEFT", b"RIGHT", timeout),
            (b"BZPOPMIN", SORTED, timeout),
        )
        return [self._blocking(self._rng.choice(choices), float(timeout), self._popped)]

    def _popped(self, reply: Any) -> None:
        [token] = tokens_in(reply)
        self._history.popped(token)

    def _tail(self) -> list[Step]:
        timeout_ms, known = self._rng.choice((0, 500)), max(self._history.stream, default=-1)
        count = self._history.token()[1:-1]  # It identifies the command on a node.

        def check(reply: Any) -> None:
            entries = dict(reply)[STREAM]
            first = min([self._history.saw_entry(entry_id, token) for entry_id, (_, token) in entries])
            assert first > known, f"XREAD $ gets the old entry {first}"
            assert first == self._history.tails.get(count, first), f"XREAD $ skips entries before {first}"

        command = (b"XREAD", b"COUNT", count, b"BLOCK", b"%d" % timeout_ms, b"STREAMS", STREAM, b"$")
        return [self._blocking(command, timeout_ms / 1000, check)]

    def _blocking(self, command: Command, timeout_s: float, found: Callable[[Any], None]) -> Step:
        earliest_s = self._now_s() + 0.9 * timeout_s  # Clocks drift.

        def check(reply: Any) -> None:
            if reply is None:
                assert timeout_s and self._now_s() >= earliest_s, f"{command} gets nil before its timeout"
            else:
                found(reply)

        return Step(command, check)

    # -- Client-side caching -------------------------------------------------------------------------

    def invalidate(self, keys: list[bytes] | None) -> None:
        for key in CACHED if keys is None else keys:
            self.cache.pop(key, None)

    def _cache(self) -> list[Step]:
        """Read a key into the cache. Between writes the read is logged, so a record has its reply."""
        rng, missing = self._rng, [key for key in CACHED if key not in self.cache]
        *choice, read = self._cached_read(rng.choice(missing or CACHED))
        way = rng.randrange(4)
        if way == 0:
            before = [self._ordered()] if choice else []  # So CLIENT CACHING lies within a record.
            return [*before, *choice, *self._multi([read, self._ordered()][: rng.randint(1, 2)])]
        if way == 1:
            return [self._ordered(), *choice, read, self._ordered()]
        if way == 2 and b"OPTOUT" in self.tracking:
            return [_fixed(b"OK", b"CLIENT", b"CACHING", b"NO"), self._ordered(), read]
        return [*choice, read]

    def _fill(self) -> list[Step]:
        return [step for key in CACHED if key not in self.cache for step in self._cached_read(key)]

    def _cached_read(self, key: bytes) -> list[Step]:
        def keep(reply: Any) -> None:
            assert reply is None or reply.startswith(CACHED_VALUE), f"GET {key!r} gets {reply!r}"
            if self.tracking != REDIRECT:
                self.cache[key] = reply

        choice = [_fixed(b"OK", b"CLIENT", b"CACHING", b"YES")] if b"OPTIN" in self.tracking else []
        return [*choice, Step((b"GET", key), keep)]

    def _change(self) -> list[Step]:
        return [self._changed(self._rng.choice(CACHED))]

    def _change_all(self) -> list[Step]:
        return [self._changed(key) for key in CACHED]

    def _changed(self, key: bytes) -> Step:
        command = (b"SET", key, CACHED_VALUE + self._history.token())

        def check(reply: Any) -> None:
            _expect(b"OK", command, reply)
            if b"NOLOOP" in self.tracking:
                self.invalidate([key])

        return Step(command, check)

    # -- Pub/sub -------------------------------------------------------------------------------------

    def _publish(self) -> list[Step]:
        return [self._message() for _ in range(self._rng.randint(1, 3))]

    def _message(self) -> Step:
        channel, token = self._rng.choice(CHANNELS), self._history.token()

        def check(reply: Any) -> None:
            assert type(reply) is int and reply >= 0, f"PUBLISH gets {reply!r}"
            assert token in self._history.messages[channel], f"PUBLISH of {token!r} is lost"

        if int(token[1:-1]) % 2:
            caller = (
                (b"EVAL", PUBLISHER, b"0") if token[-2] % 3 else (b"RAFT.IF", b"absent", b"0", b"PUBLISH")
            )
            return Step((*caller, channel, token), check)
        return Step((b"PUBLISH", channel, token), check)

    def _event(self) -> list[Step]:
        """Cause keyspace events that occur once in a run. Some share their revision with others."""
        key, other = (b"event" + self._history.token() for _ in range(2))
        expiring = _fixed(b"OK", b"SET", key, b"1", b"PX", b"%d" % self._rng.choice((1, 50, 300)))
        both = [
            _fixed(b"OK", b"MSET", key, b"1", other, b"1"),
            self._message(),
            _fixed(2, b"DEL", key, other),
        ]
        return self._rng.choice(([expiring], [expiring, self._message()], self._multi(both)))

    def _follow(self) -> list[Step]:
        return self._subscribe(events.NAMES)

    def _subscribe(self, names: Sequence[bytes] = (*CHANNELS, PATTERN)) -> list[Step]:
        name = self._rng.choice(names)
        ends = name in self._subscribed
        if ends and self._rng.random() < 0.8:
            return self.draw("pipeline")
        (self._subscribed.remove if ends else self._subscribed.append)(name)
        verb = b"p" * (b"*" in name) + b"un" * ends + b"subscribe"
        confirmation = [verb, name, len(self._subscribed)]

        def check(reply: Any) -> None:
            _expect(confirmation, (verb, name), list(reply))
            if ends:
                del self.subscriptions[name]
                self.following.pop(name, None)
            else:
                self.subscriptions[name] = Subscription(name, self._history.token())
                if name in events.NAMES:
                    self.following[name] = events.Following(self._history.events.by_name[name])

        return [Step((verb, name), check)]


def _fixed(right: Any, *command: bytes) -> Step:
    return Step(command, partial(_expect, right, command))


def _expect(right: Any, command: Command, reply: Any) -> None:
    assert reply == right and type(reply) is type(right), (
        f"{command!r:.200} gets {reply!r:.200}, and not {right!r:.200}"
    )
