"""Resolves host names, so that slow or failing DNS disturbs a node as little as possible.

A lookup cannot be cancelled, so it has a thread of its own, which no other work needs and no exit waits for.
All who ask for a name share its lookup. An answer is kept even if it comes after they have given up.

Each request looks the name up again, so a changed address is noticed. If the answer does not come at once,
or is an error, the last good addresses stay in use. They are kept in memory only.

A proxy dials thousands of times in a failover. It uses `resolve_cached`, which never waits for a known name.

A failed lookup does not show that DNS is at fault. A container has a name only while it runs, and its engine
passes an unknown name on to other name servers, so any error or a timeout may follow. `NameCheck` therefore
judges only by the names of those that run. It needs two bad lookups, because one query may be lost: an engine
can drop it when any container starts or stops.
"""

import logging
import math
import socket
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from respraft.config.outside import until_done
from respraft.config.values import ALL_HOSTS
from respraft.net.limited_log import Grace, LimitedLog
from respraft.net.url import is_ip_address

LOOKUP_S: Final = 12.0
"""How long to wait for the first address of a name. A name server that is down costs 5 s, and there may be
two of them."""

START_S: Final = 60.0
"""The same at the start of a node, which ends if it cannot resolve the address that it listens on."""

FRESH_S: Final = 0.1
"""How long to wait for a new answer if there is an earlier one."""

CACHED_S: Final = 1.0
"""`resolve_cached` looks a known name up at most this often."""

SLOW_S: Final = 2.0
"""A lookup that takes longer is reported."""

REPORTED_S: Final = 60.0
"""How long a problem is reported after its lookup. A name is not looked up while its connection works."""

CHECK_S: Final = 5.0
"""While any lookup has a problem, `NameCheck` looks up the names of those that run this often."""

LOOKUPS_MAX: Final = 3
"""Lookups of one name at a time. A request begins a further one only if the others have timed out."""

NAMES_MAX: Final = 256

_NO_ANSWER: Final = "gets no answer in time"

_log: Final = logging.getLogger("respraft.dns")


class LookupFailed(OSError):
    """A name has no known address. The text names DNS."""


@dataclass(slots=True)
class _Name:
    addresses: list[str] = field(default_factory=list)
    """The last good answer, in the order in which to try them."""
    running: dict[Future[None], float] = field(default_factory=dict)
    """The lookups with their start times, the oldest first."""
    asked_s: float = -math.inf
    """When the last lookup began."""
    problem: str = ""
    problem_s: float = 0.0
    bad_s: list[float] = field(default_factory=list)
    """When the last two lookups with a problem began, the older first. A good answer empties it."""

    def bad_since(self, since_s: float) -> list[float]:
        return [each for each in self.bad_s if each >= since_s]


def ask_system(host: str) -> list[str]:
    """Return the addresses of a name, as the C library finds them. Blocks. Raises OSError or UnicodeError."""
    addresses = []
    for *_, place in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM):
        scope = place[3] if len(place) == 4 else 0  # The interface of a link-local IPv6 address.
        addresses.append(f"{place[0]}%{scope}" if scope else str(place[0]))
    return list(dict.fromkeys(addresses))


class Resolver:
    """The names that a process has looked up. Any thread and any event loop may use it."""

    def __init__(
        self,
        lookup: Callable[[str], list[str]] = ask_system,
        *,
        timeout_s: float = LOOKUP_S,
        fresh_s: float = FRESH_S,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._lookup = lookup
        self._timeout_s = timeout_s
        self._fresh_s = fresh_s
        self._clock = clock
        self._lock = threading.Lock()
        self._names: dict[str, _Name] = {}  # The one that was asked for last is at the end.
        self._limited_log = LimitedLog(clock, _log)

    async def resolve(self, host: str) -> list[str]:
        """Return the numeric addresses of a host. Raises LookupFailed."""
        if numeric := _numeric(host):
            return numeric
        with self._lock:
            name = self._name(host)
            lookup = self._begin(host, name)
            age_s = self._clock() - name.running[lookup]
            wait_s = self._fresh_s - age_s if name.addresses else self._timeout_s
        if wait_s > 0:
            await until_done(lookup, wait_s)
        return self._result(host, name, lookup)

    async def resolve_cached(self, host: str) -> list[str]:
        """As `resolve`, but return known addresses at once. Old ones are looked up for later callers."""
        with self._lock:
            if host in self._names and (name := self._name(host)).addresses:
                if self._clock() - name.asked_s >= CACHED_S:
                    with suppress(LookupFailed):
                        self._begin(host, name)
                return list(name.addresses)
        return await self.resolve(host)

    def resolve_at_start(self, host: str, timeout_s: float = START_S) -> list[str]:
        """As `resolve`, but it blocks. No thread is left when it returns, so the process may fork."""
        if numeric := _numeric(host):
            return numeric
        lookup: Future[None] = Future()
        with self._lock:
            name = self._name(host)
            if name.addresses:
                return list(name.addresses)
            thread = self._start_thread(host, name, lookup)
        thread.join(timeout_s)
        return self._result(host, name, lookup)

    def try_last(self, host: str, address: str) -> None:
        """Note that an address does not answer. The other addresses of the host are tried before it."""
        with self._lock:
            if (name := self._names.get(host)) is not None:
                name.addresses.sort(key=address.__eq__)

    def problems(self, since_s: Mapping[str, float] | None = None) -> list[str]:
        """Return a sentence for each name whose last lookup has failed or was slow, a short time ago.

        With `since_s`, only its names count, each if two such lookups began at its time or later.
        """
        with self._lock:
            return sorted(
                each.problem
                for host, each in self._names.items()
                if self._has_problem(each)
                if since_s is None or len(each.bad_since(since_s.get(host, math.inf))) == 2
            )

    def fails(self, address: str) -> bool:
        """Tell whether the last lookup for host:port has a problem."""
        with self._lock:
            names = [self._names[host] for host in _names_in([address]) if host in self._names]
            return any(map(self._has_problem, names))

    def check(self, host: str, since_s: float) -> None:
        """Look a name up in the background every `CHECK_S`, and at once after its first problem since then.

        `problems` has the outcome.
        """
        with self._lock, suppress(LookupFailed):
            name, now_s = self._name(host), self._clock()
            if now_s - (began_s := max(name.running.values(), default=now_s)) > SLOW_S:
                self._report(host, name, _NO_ANSWER, began_s)
            if name.bad_since(since_s) == [name.asked_s] and len(name.running) < LOOKUPS_MAX:
                self._start_thread(host, name, Future())
            elif now_s - name.asked_s >= CHECK_S:
                self._begin(host, name)

    def _has_problem(self, name: _Name) -> bool:
        return bool(name.problem) and self._clock() - name.problem_s < REPORTED_S

    def _name(self, host: str) -> _Name:
        name = self._names[host] = self._names.pop(host, _Name())
        if len(self._names) > NAMES_MAX:
            del self._names[next(iter(self._names))]
        return name

    def _begin(self, host: str, name: _Name) -> Future[None]:
        """Return the newest lookup of a name. Begin one unless there is hope for one that runs."""
        since_s = self._clock() - self._timeout_s
        if len(name.running) < LOOKUPS_MAX and all(each < since_s for each in name.running.values()):
            self._start_thread(host, name, Future())
        return next(reversed(name.running))

    def _start_thread(self, host: str, name: _Name, lookup: Future[None]) -> threading.Thread:
        thread = threading.Thread(
            target=self._run, args=(host, name, lookup), name="respraft-dns", daemon=True
        )
        try:
            thread.start()
        except RuntimeError as error:  # The host allows no more threads.
            raise LookupFailed(f"the DNS lookup of {host} cannot begin: {error}") from error
        name.running[lookup] = name.asked_s = self._clock()  # The thread waits for the lock.
        return thread

    def _run(self, host: str, name: _Name, lookup: Future[None]) -> None:
        found: list[str] = []
        problem = ""
        try:
            found = self._lookup(host)
        except (OSError, ValueError) as error:  # ValueError: the name is not valid.
            problem = f"has failed: {getattr(error, 'strerror', None) or error}"
        with self._lock:
            if self._clock() - (began_s := name.running.pop(lookup)) > SLOW_S:
                problem = problem or f"takes more than {SLOW_S:g} s"
            if found and set(found) != set(name.addresses):
                if name.addresses:
                    _log.info("DNS has a new address for %s: %s", host, ", ".join(found))
                name.addresses = found
            self._report(host, name, problem, began_s)
        lookup.set_result(None)

    def _result(self, host: str, name: _Name, lookup: Future[None]) -> list[str]:
        with self._lock:
            began_s = name.running.get(lookup)
            if began_s is not None and (not name.addresses or self._clock() - began_s > SLOW_S):
                self._report(host, name, _NO_ANSWER, began_s)
            if not name.addresses:
                raise LookupFailed(name.problem)
            return list(name.addresses)

    def _report(self, host: str, name: _Name, problem: str, began_s: float) -> None:
        name.problem, name.problem_s = problem and f"the DNS lookup of {host} {problem}", self._clock()
        name.bad_s = sorted({*name.bad_s, began_s})[-2:] if problem else []
        if problem and name.addresses:  # Otherwise the caller gets an error.
            self._limited_log.log(logging.INFO, f"{name.problem}. {', '.join(name.addresses)} stays in use")


RESOLVER: Final = Resolver()
"""For all nodes of this process."""


class NameCheck:
    """Tells whether DNS fails for a node or a proxy, and logs that."""

    def __init__(self, resolver: Resolver = RESOLVER, clock: Callable[[], float] = time.monotonic) -> None:
        self._resolver = resolver
        self._clock = clock
        self._grace = Grace(clock)  # A new name may take a while to reach all name servers.
        self._limited_log = LimitedLog(clock, _log)
        self._since_s: dict[str, float] = {}  # The names that must resolve, and since when.
        self._problems: list[str] = []

    def look(self, answering: Iterable[str], own: Iterable[str] = ()) -> None:
        """Call it about every second.

        Args:
            answering: The addresses (host:port) of the nodes that answer now.
            own: Those of this node. They count only without another name, as it need not know them itself.
        """
        hosts = _names_in(answering) or _names_in(own)
        self._since_s = {host: self._since_s.get(host, self._clock()) for host in hosts}
        for host in hosts if self._resolver.problems() else ():
            self._resolver.check(host, self._since_s[host])
        # Only now is it known who answers. By the next look, a host may have stopped, and lost its name.
        self._problems = self._resolver.problems(self._since_s)
        for problem in self._problems:
            text = f"{problem}, although that host runs. Check the name servers in /etc/resolv.conf"
            self._limited_log.log(self._grace.level(), text)

    def problems(self) -> list[str]:
        """Return a sentence for each host that ran at the last look, but whose lookups fail or are slow."""
        return self._problems


def _names_in(addresses: Iterable[str]) -> list[str]:
    hosts = [address.rpartition(":")[0].strip("[]") for address in addresses]
    return [host for host in hosts if host and not _numeric(host)]


def _numeric(host: str) -> list[str]:
    """Return the addresses of a host that needs no lookup; none for a name."""
    if host == ALL_HOSTS:
        return ["0.0.0.0", "::"]
    return [host] if is_ip_address(host) else []
