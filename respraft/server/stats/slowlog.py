"""What was slow on this node: SLOWLOG and the events of LATENCY.

The log does not say which client has sent a command. So a slow command gets its client afterwards, when the
node answers a client that has sent the same arguments.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec

from respraft.config import ClientConfig
from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import SKIP_SLOWLOG, Args, Definition
from respraft.engine.command_stats import SLOW_MAX, Meter
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction, first_arguments, is_slow_to_decode
from respraft.replica.bundle import Bundle, writes_and_reads
from respraft.server.stats.monitor import ARGUMENTS_SHOWN, shortened

SAMPLES_MAX: Final = 160
"""Of each event of LATENCY, as in Redis."""

NEVER: Final = 1 << 62


class Sender(Protocol):
    """A connection that has sent a command."""

    name: bytes

    @property
    def address(self) -> str: ...


@dataclass(slots=True)
class SlowCommand:
    """An entry of SLOWLOG."""

    number: int
    time_s: int
    took_us: int
    args: list[bytes]
    address: bytes = b"?:0"
    """Redis has this for a client without an address, too. Drivers split it."""
    name: bytes = b""

    def blame(self, client: Sender) -> None:
        """Note who has sent the command."""
        self.address, self.name = client.address.encode(), client.name


class SlowLog:
    """The slow commands of this node, and its latency spikes."""

    def __init__(
        self,
        meter: Meter,
        config: Callable[[], ClientConfig],
        time_s: Callable[[], float],
        call_soon: Callable[[Callable[[], None]], object],
    ) -> None:
        """Begin empty.

        Args:
            meter: Tells which commands are slow.
            config: Returns the limits.
            time_s: Returns the Unix time.
            call_soon: Runs a function after the current turn.
        """
        self.commands: deque[SlowCommand] = deque()
        """The newest one first."""
        self.events: dict[str, deque[tuple[int, int]]] = {}
        """Latency spikes by their kind: second and milliseconds."""
        self.meter: Final = meter
        self._config = config
        self._time_s = time_s
        self._number = 0
        self._call_soon = call_soon
        self.without_client: dict[tuple[bytes, ...], list[SlowCommand]] = {}
        """The slow commands of this turn whose clients are not known yet, by their arguments."""
        self.configure()

    def configure(self) -> None:
        """Use changed limits."""
        config = self._config()
        slow_us = config.slowlog_slower_than_us if config.slowlog_slower_than_us >= 0 else NEVER
        spike_us = config.latency_threshold_ms * 1000 or NEVER
        self.meter.slow_us = min(slow_us, spike_us)
        self._trim()

    def count_local(self, client: Sender, definition: Definition, args: Args, start_s: float) -> None:
        """Count a local command that began at `start_s`."""
        meter = self.meter
        took_us = (meter.clock_s() - start_s) * 1_000_000
        meter.of(definition.name).count(1, took_us)
        if took_us >= meter.slow_us and not definition.flags & SKIP_SLOWLOG:
            self.add(args, round(took_us), client)

    def answered(self, client: Sender, bundle: Bundle) -> None:
        """Record a client as the sender of this turn's slow commands that are in its bundle."""
        for args in _commands_of(bundle):
            entries = self.without_client.get(tuple(original(args)))
            if entries:
                entries.pop(0).blame(client)

    def add(self, args: Args, took_us: int, client: Sender | None = None) -> None:
        """Record a command that the meter has found slow."""
        config, now_s = self._config(), int(self._time_s())
        if 0 <= config.slowlog_slower_than_us <= took_us:
            entry = SlowCommand(self._number, now_s, took_us, shortened(_readable(args)))
            if client is not None:
                entry.blame(client)
            else:
                if not self.without_client:
                    self._call_soon(self.without_client.clear)
                self.without_client.setdefault(tuple(args), []).append(entry)
            self.commands.appendleft(entry)
            self._number += 1
            self._trim()
        if config.latency_threshold_ms and took_us >= config.latency_threshold_ms * 1000:
            samples = self.events.setdefault("command", deque(maxlen=SAMPLES_MAX))
            if samples and samples[-1][0] == now_s:  # Of each second, the worst one is kept.
                samples[-1] = now_s, max(samples[-1][1], took_us // 1000)
            else:
                samples.append((now_s, took_us // 1000))

    def _trim(self) -> None:
        while len(self.commands) > self._config().slowlog_max:
            self.commands.pop()


def _inside(args: Args) -> list[Args]:
    """Return the commands of a transaction, or only the first of very many; nothing for another command."""
    with suppress(msgspec.DecodeError):  # A faulty node has sent it, and it has not run.
        if args[0] == TRANSACTION and len(args) > 1:
            return [first_arguments(args)] if is_slow_to_decode(args) else decode_transaction(args).commands
    return []


def _commands_of(bundle: Bundle) -> Iterator[Args]:
    for args in writes_and_reads(bundle.writes, bundle.reads):
        yield args
        yield from _inside(args)[-SLOW_MAX:]


def _readable(args: Args) -> Args:
    """Return a transaction as EXEC, followed by the name and the first argument of its first commands."""
    if args[0] != TRANSACTION:
        return args
    return [
        TRANSACTION,
        *[b" ".join(original(each)[:2]) for each in _inside(args)[: ARGUMENTS_SHOWN - 1] if each],
    ]
