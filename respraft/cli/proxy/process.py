"""The process of `respraft proxy`, until SIGTERM or SIGINT.

Start: check the arguments, listen, and then look for the nodes. Clients wait until one is ready.
Stop: accept no new clients, and give the newest ones time to send their commands. Then close each connection
when it has its replies. A second signal ends the wait.

A proxy runs beside each application, so it must stay small: it imports neither storage nor the engine.
"""

import argparse
import asyncio
import contextlib
import logging
import math
import os
import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import uvloop

from respraft.cli import health, orphans
from respraft.cli.proxy.client_sockets import KernelSockets
from respraft.cli.proxy.dialer import Dialer, Tls, tls_of
from respraft.cli.proxy.inherited import Inherited
from respraft.cli.proxy.options import LOOPBACK
from respraft.config import ConfigError, HttpConfig
from respraft.config.open_files import REMEDY, raise_limit, shares
from respraft.config.values import check_destination
from respraft.daemon import systemd
from respraft.exit_codes import EXIT_OK, EXIT_WRONG
from respraft.logs import log_to_stderr, plural
from respraft.net.client import Server, server_at
from respraft.net.limited_log import Grace, LimitedLog
from respraft.net.listener import HANDLES, Listener, bound_sockets
from respraft.net.resolver import NameCheck
from respraft.net.url import DEFAULT_PORT, parse_urls
from respraft.node.preflight import naming_address
from respraft.proxy.arrivals import Arrivals
from respraft.proxy.environment import Limits
from respraft.proxy.proxy import Proxy
from respraft.status.memory import keep_releasing, limit_allocator, quiet_garbage_collector
from respraft.version import VERSION

REFUSAL_S: Final = 3.0
"""A proxy that has never served ends when its cluster has been unfit for so long."""

NEW_S: Final = 1.0
"""A stopping proxy takes commands until each open connection is so old. A driver can replace an idle
connection, but reports an error if a new one closes before its handshake and its first command."""

FILES_PER_CLIENT: Final = 3
"""Its connection, its link, and a link to a failed node that is still being opened or closed."""

OTHER_FILES: Final = 128
"""The event loop, listening handles, probes, lookups, and clients that are being refused."""

INHERITED_HANDLES: Final = 2 * HANDLES
"""The sockets of systemd share so many, to stay within `OTHER_FILES`."""

_ID_BYTES: Final = 16
_WATCH_S: Final = 0.5
_DRAIN_POLL_S: Final = 0.02

_log: Final = logging.getLogger("respraft.proxy")


class _AsyncioEnvironment:
    """The `ProxyEnvironment` of a real proxy."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._loop = asyncio.get_running_loop()
        self._limited_log = LimitedLog(time.monotonic, _log)

    def now_s(self) -> float:
        return time.monotonic()

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> object:
        return self._loop.call_later(delay_s, callback)

    def connect(self, address: str, protocol: asyncio.Protocol) -> None:
        self._dialer.connect(address, protocol)

    def random_id(self) -> bytes:
        return os.urandom(_ID_BYTES)

    def log(self, level: int, text: str) -> None:
        self._limited_log.log(level, text)


def serve(arguments: argparse.Namespace) -> int:
    """Run a proxy, and return the exit code of the process. Raises ConfigError."""
    arguments.inherited = Inherited()
    own = _own_addresses(arguments)
    nodes = _nodes(arguments.addresses, own)
    tls = tls_of(arguments, nodes)
    health.publish(health.Target(arguments.http_listen or ""))
    log_to_stderr()
    limit_allocator()
    raise_limit()
    limits = Limits(
        timeout_s=arguments.timeout,
        clients_max=_clients_that_fit(arguments.max_clients),
        buffer_bytes_max=arguments.buffer_bytes_max,
    )
    addresses = list(dict.fromkeys(node.address for node in nodes))
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_run(arguments, addresses, limits, tls))


def _own_addresses(arguments: argparse.Namespace) -> list[tuple[str, int]]:
    return [*arguments.inherited.addresses, *_asked_addresses(arguments)]


def _asked_addresses(arguments: argparse.Namespace) -> list[tuple[str, int]]:
    """Return what --bind and --port name. --bind alone has the port of systemd's socket, if there is one."""
    port, inherited = arguments.port, arguments.inherited
    has_others = arguments.unixsocket or inherited.sockets
    if port is None:
        usual = inherited.addresses[0][1] if inherited.addresses else DEFAULT_PORT
        port = 0 if has_others and not arguments.bind else usual
    if not (port or has_others) or (arguments.unixsocketperm and not arguments.unixsocket):
        option = "--unixsocketperm" if port or has_others else "--port 0"
        raise ConfigError(f"{option} needs --unixsocket, the path of a socket for clients")
    return [(host, port) for host in arguments.bind or LOOPBACK] if port else []


def _nodes(words: Sequence[str], own: Sequence[tuple[str, int]]) -> list[Server]:
    if any(each.isdigit() for word in words for each in word.split(",")):
        raise ConfigError("an address is only a number. Write host:port. The proxy's own port is --port")
    nodes = []
    for url in [url for word in words for url in parse_urls(word)]:
        if url.user or url.password or url.database:
            raise ConfigError(
                "an address has a login or a database. Write only host:port, and give the rest to the "
                "application: its connections log in as themselves"
            )
        if url.path:
            raise ConfigError("a node's address must be host:port. The proxy's own socket is --unixsocket")
        node = server_at(url)
        check_destination("an address", node.address)
        if any((host, node.port) in own for host in (LOOPBACK if node.host == "localhost" else [node.host])):
            raise ConfigError(
                f"{node.address} is also the address of this proxy. Choose another --port, or another "
                "ListenStream= in its socket unit"
            )
        nodes.append(node)
    return nodes


def _clients_that_fit(wanted: int) -> int:
    """Leave each client the descriptors that it needs to change its node. Raises ConfigError."""
    files = shares()
    room = (files.limit - OTHER_FILES - files.strangers) // FILES_PER_CLIENT
    cause = f"this process may open only {files.limit} files"
    if room < 1:
        raise ConfigError(f"{cause}, too few for a proxy. {REMEDY}")
    if room < wanted:
        level = logging.INFO if wanted == Limits().clients_max else logging.WARNING
        _log.log(level, "--max-clients is lowered from %d to %d, because %s. %s", wanted, room, cause, REMEDY)
    return min(wanted, room)


async def _run(arguments: argparse.Namespace, addresses: list[str], limits: Limits, tls: Tls | None) -> int:
    loop, signals = asyncio.get_running_loop(), asyncio.Queue[int]()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, signals.put_nowait, number)
    loop.add_signal_handler(signal.SIGHUP, partial(tls.poll.begin, forced=True) if tls else lambda: None)
    orphans.start_reaping()
    proxy = Proxy(
        addresses,
        _AsyncioEnvironment(Dialer(tls, _own_addresses(arguments))),
        limits,
        KernelSockets(),
    )
    async with contextlib.AsyncExitStack() as undo:
        undo.callback(proxy.abort)
        if arguments.http_listen:
            await _serve_http(proxy, limits, arguments.http_listen, undo)
        new: set[object] = set()
        with contextlib.ExitStack() as listeners:
            places = await _listen(proxy, arguments, new, listeners)
            _log.info("respraft %s: the proxy for %s listens on %s", VERSION, ", ".join(addresses), places)
            proxy.start()
            quiet_garbage_collector()
            undo.callback(loop.create_task(keep_releasing(lambda: proxy.buffered_bytes)).cancel)
            systemd.notify_started()
            if refusal := await _watch(proxy, tls, signals):
                _log.critical("the proxy stops: %s", refusal)
                return EXIT_WRONG
        await _drain(proxy, new, arguments.drain_timeout, signals)
    _log.info("stopped")
    return EXIT_OK


async def _listen(
    proxy: Proxy, arguments: argparse.Namespace, new: set[object], undo: contextlib.ExitStack
) -> str:
    """Listen for clients, and return where. Each connection is in `new` for `NEW_S`."""
    loop = asyncio.get_running_loop()
    call_soon = loop.call_soon

    def accept() -> Arrivals:
        new.add(connection := proxy.accept())
        loop.call_later(NEW_S, new.discard, connection)
        return Arrivals(connection, call_soon, proxy.sockets)

    places = []
    inherited: Inherited = arguments.inherited
    # First, so that it exists when the port answers.
    if arguments.unixsocket and not inherited.has_file(Path(arguments.unixsocket), arguments.unixsocketperm):
        places.append(path := str(arguments.unixsocket))
        with naming_address("--unixsocket", path):
            undo.callback((await Listener.open_unix(accept, path, arguments.unixsocketperm)).close)
    asked = _asked_addresses(arguments)
    if own := [each for each in asked if not inherited.has_address(*each)]:
        first, port = own[0]
        with naming_address("--bind" if arguments.bind else "--port", Server(host=first, port=port).address):
            if sockets := bound_sockets([host for host, _ in own], port, needs_one=own == asked):
                places += [Server(host=each.getsockname()[0], port=port).address for each in sockets]
                undo.callback((await Listener.on_sockets(accept, sockets, handles=HANDLES)).close)
    # Last, so that a start that fails leaves their clients to the next one.
    for each, name in zip(inherited.sockets, inherited.names, strict=True):
        handles = min(HANDLES, math.ceil(INHERITED_HANDLES / len(inherited.sockets)))
        undo.callback((await Listener.on_shared(accept, each, handles)).close)
        places.append(f"{name} (from systemd)")
    return ", ".join(places)


async def _serve_http(proxy: Proxy, limits: Limits, address: str, undo: contextlib.AsyncExitStack) -> None:
    from respraft.monitoring import proxy_metrics
    from respraft.monitoring.http import HttpServer

    http = HttpServer(
        live=lambda: (True, "alive"),
        live_paths=("/livez", "/healthz"),
        ready=proxy.check,
        metrics=partial(proxy_metrics.render, proxy, limits),
    )
    undo.push_async_callback(http.close)
    with naming_address("--http-listen", address):
        await http.start(HttpConfig(listen=address))


async def _watch(proxy: Proxy, tls: Tls | None, signals: asyncio.Queue[int]) -> str:
    """Wait for a signal, and return "". Or return why the proxy cannot serve this cluster."""
    hopeful_s, log, grace = time.monotonic(), LimitedLog(time.monotonic, _log).log, Grace(time.monotonic)
    names = NameCheck()
    while not await _is_signalled(signals, _WATCH_S):
        if tls is not None:
            tls.poll.begin()
        names.look(node.address for node in proxy.nodes if node.status is not None)
        if not (proxy.nodes.has_served or proxy.nodes.refusal or any(node.is_usable for node in proxy.nodes)):
            level = grace.level(is_fault=any(node.has_hung_up for node in proxy.nodes))
            log(level, f"waiting for the cluster: {_with_advice(proxy.nodes.problems(), tls)}")
        if proxy.nodes.has_served or not proxy.nodes.refusal:
            hopeful_s = time.monotonic()
        elif time.monotonic() - hopeful_s >= REFUSAL_S:
            return proxy.nodes.refusal
    return ""


def _with_advice(problems: str, tls: Tls | None) -> str:
    if tls is not None:  # With TLS 1.3, a node refuses a certificate only after the proxy's handshake.
        return (
            f"{problems}. A node with tls.verify_clients closes connections without a good --cert and --key"
        )
    return f"{problems}. Add --tls or --cacert" if "needs TLS" in problems else problems


async def _drain(proxy: Proxy, new: set[object], seconds: float, signals: asyncio.Queue[int]) -> None:
    _log.info("stopping. Clients get their replies for up to %g s. A second SIGTERM ends that", seconds)
    began_s = time.monotonic()
    # It pauses at least once. So what was accepted or has arrived together with the signal is read.
    while not (is_urged := await _is_signalled(signals, _DRAIN_POLL_S)):
        if new.isdisjoint(proxy.connections) or time.monotonic() >= began_s + seconds / 2:
            break
    proxy.drain()
    while proxy.connections:
        if is_urged or time.monotonic() >= began_s + seconds or await _is_signalled(signals, _DRAIN_POLL_S):
            _log.warning(
                "closing %s without all replies. The commands may have run. --drain-timeout sets the wait",
                plural(len(proxy.connections), "connection"),
            )
            return


async def _is_signalled(signals: asyncio.Queue[int], within_s: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            await signals.get()
            return True
    return False
