"""The process of `respraft server`: one node with its ports, until SIGTERM or SIGINT.

Start: load a Redis's files once, open and check the data directory, then listen for peers, clients and HTTP.
Stop: transfer leadership, turn unready, serve for `node.drain_ms`, accept no new clients, answer the commands
that have arrived, save for Redis if it is a single node, flush the state, close the log.
A node that gives its data up to join anew stops likewise, and the process executes itself again.
"""

import asyncio
import contextlib
import locale
import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Final

import uvloop

from respraft import output_buffer, version
from respraft.backup.new_cluster import NEW_CLUSTER_NOTE
from respraft.bootstrap import arrival
from respraft.bootstrap.arrival import AutoJoin, regroup
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.own import own_addresses
from respraft.cli.node import repair
from respraft.commands.first_release import replay
from respraft.commands.registry import lookup
from respraft.config import MIB, Config, ConfigError
from respraft.config.defaults import NEEDS_PORTS
from respraft.config.memory import fitted, host_bytes, is_small, shortage, vector_bytes
from respraft.config.open_files import raise_limit, shares, with_room_for_clients
from respraft.daemon import systemd
from respraft.daemon.configured_state import ConfiguredState
from respraft.daemon.known_answers import check_packages
from respraft.daemon.user_reset import UserReset
from respraft.engine.catalog.documentation import published
from respraft.engine.state_machine import KeyspaceMachine
from respraft.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_WRONG
from respraft.lua import libraries as lua_libraries
from respraft.lua import state as lua_state
from respraft.lua.arithmetic import fingerprint
from respraft.lua.sources import Sections
from respraft.migration.first_start import load_if_due
from respraft.monitoring import node_findings
from respraft.monitoring.collector import Collector
from respraft.monitoring.http import HttpServer
from respraft.monitoring.status_page import page_of
from respraft.net.resolver import RESOLVER
from respraft.node.fatal import on_loop_error, start_status, storage_advice
from respraft.node.node import ConsensusNode
from respraft.node.preflight import UNIX_SOCKET, naming_address
from respraft.replica.replica import Replica
from respraft.resp.errors import ReplyError
from respraft.runtime.bus import Topic
from respraft.search import vectors
from respraft.search.processor import numpy_obstacle
from respraft.server.commands.table import COMMANDS
from respraft.server.server import DRAIN_S, Server
from respraft.services import supervision
from respraft.services.announce import Announcer
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.schedule import BackupSchedule
from respraft.services.disk import DiskWatch, is_gone
from respraft.services.saving.last_save import LastSave
from respraft.status import metrics
from respraft.status.events import EventLog
from respraft.status.memory import keep_releasing, limit_allocator, quiet_garbage_collector
from respraft.status.node_view import BackupStatus
from respraft.status.pins import Pin, make_room
from respraft.storage.interface import StartRefused, StorageFailed
from respraft.storage.rejoin import YIELDED_NOTE, Rejoin, set_aside_removed
from respraft.storage.state_interface import StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import Workers
from respraft.worker.processes import ProcessWorkers

SWITCH_INTERVAL_S: Final = 0.0005
"""How long a thread may run while another one waits for the GIL. With Python's default of 5 ms, the event
loop would delay the thread that writes the log by up to 5 ms.
"""

LAST_JOBS_S: Final = 2.0
"""After `node.drain_ms`, how long consumers can still report the jobs that they have taken."""

_STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

_AGAIN: Final = -1
"""In place of an exit status: the process starts again."""

_log: Final = logging.getLogger("respraft.server")


def serve(config: Config) -> int:
    """Run a node until SIGTERM or SIGINT; return the process's exit status. Raises ConfigError."""
    status = _serve(config)
    if status == _AGAIN:
        output_buffer.drain()
        os.execv(sys.executable, sys.orig_argv)
    return status


def _serve(config: Config) -> int:
    limit_allocator()
    raise_limit()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    locale.setlocale(locale.LC_ALL, "C")  # Lua's character classes must be the same on all nodes.
    events = EventLog()
    events.begin()
    try:
        check_packages()
        if numpy_obstacle():
            vectors.chosen()  # It warns now, and the workers inherit the choice.
        if moved := set_aside_removed(config.node.data_dir):
            _log.warning("this node joins anew, and its data is in %s. Delete that when it has joined", moved)
        if (yielded := YIELDED_NOTE.read(config.node.data_dir)) is not None and yielded.rejoins:
            repair.rejoin(config)
        own = _fit_to_host(arrival.configured(config))
        workers = ProcessWorkers(own.node.data_dir, own.node.memory_bytes, _prepare_workers)  # It forks.
        with (
            contextlib.closing(workers),
            contextlib.closing(_opened(own, workers)) as node,
            contextlib.closing(workers),  # Its files go while the data directory is locked.
            asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
        ):
            _check_can_join(node)
            return runner.run(_run(config, node, arrival.note_of(node), events, workers))
    except StartRefused as error:
        _log.critical("%s", error)
        return EXIT_WRONG
    except StorageFailed as error:
        _log.critical("%s. %s", error, storage_advice(error))
        return start_status(error)
    except OSError as error:
        _log.critical("%s", error)
        return EXIT_FAILED


def _opened(config: Config, workers: Workers) -> ConsensusNode[KeyspaceMachine]:
    # A load may be ended at any moment. The first process of a container ignores signals without a handler.
    usual = {number: signal.signal(number, partial(_exit_at_once, EXIT_OK)) for number in _STOP_SIGNALS}
    try:
        load_if_due(config)
    finally:
        for number, action in usual.items():
            signal.signal(number, action)
    return ConsensusNode(config, partial(_keyspace, config, workers), arithmetic=fingerprint())


def _exit_at_once(status: int, *_signal: object) -> None:
    output_buffer.drain()
    os._exit(status)


def _check_can_join(node: ConsensusNode[KeyspaceMachine]) -> None:
    """Raise StartRefused if this node has to join, and has no address that it could tell the cluster."""
    if node.config.cluster.join and not node.log_store.last_index():
        try:
            own_addresses(node)
        except ReplyError as error:
            raise StartRefused(f"cannot join a cluster: {error.text}") from error


def _fit_to_host(config: Config) -> Config:
    """Return the configuration within the limits of this process. Raises ConfigError."""
    host = host_bytes()
    config, few_files = with_room_for_clients(fitted(config, host), shares())
    for warning in filter(None, (few_files, shortage(config, host))):
        _log.warning("%s", warning)
    if is_small(config.node.memory_bytes):
        _log.info(
            "node.memory_bytes is %d MiB, so caches and buffers are small. A value may have %d bytes "
            "(client.bulk_bytes_max), and there may be %d clients (client.max_clients)",
            config.node.memory_bytes // MIB,
            config.client.bulk_bytes_max,
            config.client.max_clients,
        )
    return config


def _prepare_workers() -> None:
    """Runs in the fork server. Load all that a command loads at its first use: the files may be replaced."""
    limit_allocator()
    locale.setlocale(locale.LC_ALL, "C")
    published()
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    machine.read([(0, [b"EVAL_RO", b"return cjson.encode({})", b"0"])], 0, 0)
    newest = Sections(unpacks_directly=True)  # Otherwise each worker would compile them for 30 ms.
    lua_state.compiled_files(newest)
    lua_libraries.compiled_files(newest)


def _keyspace(config: Config, workers: Workers, store: StateStore) -> KeyspaceMachine:
    return KeyspaceMachine(
        store,
        lookup=lookup,
        replay=replay,
        clock_s=time.perf_counter,
        workers=workers,
        read_bytes_max=config.storage.row_cache_bytes,
        changed_bytes_max=config.storage.state_write_buffer_bytes,
        vector_bytes=vector_bytes(config.node.memory_bytes),
    )


async def _run(
    settings: Config,
    node: ConsensusNode[KeyspaceMachine],
    note: Rejoin | None,
    events: EventLog,
    workers: ProcessWorkers,
) -> int:
    """Run the node. `settings` are as the operator has given them, and `note` is that of a repair."""
    config, loop = node.config, asyncio.get_running_loop()
    loop.set_exception_handler(on_loop_error)
    stop, statuses = asyncio.Event(), set[int]()
    last_save: LastSave | None = None
    saves: bool | None = False  # SHUTDOWN has saved before it stops the node.

    def end(status: int = EXIT_OK) -> None:
        statuses.add(status)
        stop.set()

    def signalled(name: str) -> None:
        nonlocal saves
        if name == "SIGINT" and last_save is not None and last_save.has_begun:
            _exit_at_once(EXIT_FAILED)  # As in Redis, another Ctrl-C ends the save.
        saves = config.redis.saves_on.get(name)
        end()

    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, signalled, number.name)
    waits: list[AutoJoin | Announcer | UserReset] = []
    async with contextlib.AsyncExitStack() as undo:  # Also stops what was started before an error.
        undo.push_async_callback(node.stop)
        place = ClusterGuard(node)
        await place.before_start()
        auto_join = AutoJoin(node, partial(end, _AGAIN)) if config.cluster.join and note is None else None
        server, configured = await _start(
            node, undo, end, events, partial(_joining, waits, node.replica), workers, place
        )
        sighup = asyncio.Event()
        _in_background(_reload(node, server, sighup), undo)
        _in_background(server.password_file.run(), undo)
        loop.add_signal_handler(signal.SIGHUP, sighup.set)
        undo.callback(signal.signal, signal.SIGHUP, signal.SIG_IGN)
        undo.callback(loop.remove_signal_handler, signal.SIGHUP)
        announcer = Announcer(node, settings, server.cluster, server.bus.sender(Topic.ADDRESSES))
        server.bus.receive(Topic.ADDRESSES, announcer)
        waits += [announcer] if auto_join is None else [auto_join, announcer]
        waits.append(UserReset(node, server.groups, server.accounts, configured.opened))
        _in_background(configured.run(), undo)
        _in_background(_open(server, configured, end), undo)
        for each in waits:
            _in_background(each.run(), undo)
        if note is not None:
            _in_background(arrival.rejoin(node, note, settings), undo)
        if others := NEW_CLUSTER_NOTE.read(config.node.data_dir):
            _in_background(regroup(node, server.cluster, others), undo)
        _in_background(_watch_place(place, end), undo)
        points, last_save = server.persistence.points, server.persistence.last_save
        assert points is not None and last_save is not None, "the server has workers"
        _in_background(points.run(), undo)
        await stop.wait()
        _log.info("stopping")
        stop.clear()
        await node.hand_over()
        node.replica.readiness.draining = True
        if config.node.drain_ms and statuses == {EXIT_OK} and not last_save.has_begun:
            await _serve_on(server, config.node.drain_ms / 1000, stop)
            await node.hand_over()  # It may have been elected meanwhile.
        if (statuses == {EXIT_OK} or last_save.has_begun) and not await last_save.finish(saves=saves):
            statuses.add(EXIT_FAILED)
        await server.drain(DRAIN_S)
    _log.info("stopped. All acknowledged writes are on disk")
    return max(statuses)


async def _open(server: Server, configured: ConfiguredState, end: Callable[[int], None]) -> None:
    """Open the ports for clients, if they had to wait for `configured`. Then watch the settings."""
    node = server.node
    if configured.unready:
        _log.info("clients can connect when the users and settings of the redis.conf are stored")
        if not configured.is_alone():  # It may wait for nodes that start after it.
            systemd.notify_started()
        await configured.store()
        try:
            await _listen_for_clients(server)
        except ConfigError as error:
            _log.critical("%s", error)
            end(EXIT_WRONG)
            return
        configured.opened.set()
    address = node.config.client.listen or node.config.client.unixsocket
    name = f"node {node.node_id}" if node.node_id else "a new node"
    name += f" of cluster {node.cluster_id}" if node.cluster_id else ""
    _log.info("respraft %s: %s serves clients on %s", version.VERSION, name, address)
    systemd.notify_started()
    await configured.report()
    await server.overrides.run()


async def _serve_on(server: Server, seconds: float, hurry: asyncio.Event) -> None:
    """Serve while load balancers take this node out, and then while consumers finish their jobs."""
    _log.info("serving clients for another %g s (node.drain_ms). A second SIGTERM ends that", seconds)
    server.redirect_clients()
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(hurry.wait(), seconds)
    server.close_blocked()
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(hurry.wait(), min(seconds, LAST_JOBS_S))


async def _reload(node: ConsensusNode[KeyspaceMachine], server: Server, sighup: asyncio.Event) -> None:
    """Read the files with certificates and secrets at each SIGHUP. Connections that have logged in stay."""
    while await sighup.wait():
        sighup.clear()
        _log.info("SIGHUP: reading certificates and secrets again. Other settings need a restart")
        node.read_credentials(forced=True)
        await server.password_file.reload()


async def _watch_place(place: ClusterGuard, end: Callable[[int], None]) -> None:
    try:
        await place.watch(partial(end, _AGAIN))
    except StartRefused as error:
        _log.critical("%s", error)
        end(EXIT_WRONG)


def _in_background(work: Coroutine[None, None, None], undo: contextlib.AsyncExitStack) -> None:
    """Run `work` until it ends or the node stops. An error goes to `on_loop_error` at once."""

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            task.result()

    running = asyncio.create_task(work)
    running.add_done_callback(ended)
    undo.callback(running.cancel)


def _joining(waits: list[AutoJoin | Announcer | UserReset], replica: Replica) -> str:
    """Return what this node has to do before clients use it, or "". Only joining begins without a leader."""
    possible = [each for each in waits if replica.leader or isinstance(each, AutoJoin)]
    return next((each.unready for each in possible if each.unready), "")


async def _start(
    node: ConsensusNode[KeyspaceMachine],
    undo: contextlib.AsyncExitStack,
    stop: Callable[[], None],
    events: EventLog,
    joining: Callable[[], str],
    workers: ProcessWorkers,
    place: ClusterGuard,
) -> tuple[Server, ConfiguredState]:
    """Listen on all addresses, then start the node. If an address is in use, nothing has changed on disk.

    The last five arguments are those of `Server`.
    """
    config = node.config
    with naming_address("peer.listen", config.peer.listen):
        await node.listen()
    stored = node.replica.membership.newest
    if not config.client.listen and stored is not None and len(stored.members) > 1:
        raise StartRefused(f"this node is one of {len(stored.members)} members, and {NEEDS_PORTS}")

    def fellows() -> list[BackupStatus] | None:
        return server.reports.backups()

    backups = (
        BackupSchedule(node, BackupEnvironment(config.node.data_dir, fellows))
        if config.backup.directory
        else None
    )
    server: Server = Server(
        node,
        table=COMMANDS,
        keyspace=node.machine,
        stop=stop,
        events=events,
        backups=backups,
        joining=lambda: joining() or configured.unready,
        workers=workers,
        place=place,
    )
    configured: ConfiguredState = ConfiguredState(server)
    page = page_of(server)
    undo.callback(server.abort)
    with naming_address("client.listen", config.client.listen):
        client_hosts = [each for host in config.client.hosts for each in await RESOLVER.resolve(host)]
    if not configured.unready:
        await _listen_for_clients(server)
    http = HttpServer(
        live=lambda: (True, "alive"),
        ready=node.replica.readiness.check,
        serving=server.check_serving,
        metrics=metrics.render,
        page=page if config.http.status_page else None,
    )
    undo.push_async_callback(http.close)
    if config.http.listen:
        with naming_address("http.listen", config.http.listen):
            await http.start(config.http, node.certificates)

    def pins() -> list[Pin]:
        sent = [Pin(path, node.states.abort_sending) for path in node.states.sent_checkpoints()]
        dumped = server.persistence.dumps.pins if server.persistence.dumps else []
        return [*sent, *dumped, *server.backups.pins(), *(backups.pins if backups else ())]

    disk = DiskWatch(
        config.node.data_dir,
        config.storage,
        node_id=lambda: node.node_id,
        submit=node.submit,
        compat=lambda: node.replica.compat,
        reported=node.machine.reported_disks,
        is_gone=partial(is_gone, node.replica),
        write_ms=lambda: node.log_store.status().fsync_us_recent / 1000,
        make_room=lambda room: make_room(pins(), node.states.path, room),
    )
    watching = asyncio.create_task(disk.run())
    undo.callback(watching.cancel)
    reporting = asyncio.create_task(page.run())
    undo.callback(reporting.cancel)
    if backups is not None:
        _in_background(backups.run(), undo)
        undo.push_async_callback(backups.finish)
    findings = node_findings.of_server(server)
    _in_background(findings.run(), undo)
    collector = Collector(server, findings)
    metrics.before_render.append(collector.update)
    record = undo.enter_context(
        supervision.shared(
            node.machine.activity,
            node.replica.suspects,
            node.replica.deaths,
            node.machine.read_quarantine,
            config.node.data_dir,
        )
    )
    undo.enter_context(supervision.watched(record, config, client_hosts))
    node.start(collector.collect)
    place.found_if_new()
    server.groups.start()
    undo.callback(server.groups.close)
    if server.consistency_check is not None:
        comparing = asyncio.create_task(server.consistency_check.run())
        undo.callback(server.consistency_check.close)
        undo.callback(comparing.cancel)
    if server.fingerprint_check is not None:
        undo.callback(asyncio.create_task(server.fingerprint_check.run()).cancel)
    _in_background(keep_releasing(), undo)
    quiet_garbage_collector()
    metrics.watch_garbage_collector()
    return server, configured


async def _listen_for_clients(server: Server) -> None:
    client = server.config.client
    if client.unixsocket:  # First, so that it exists when the port answers.
        with naming_address(UNIX_SOCKET, client.unixsocket):
            await server.listen_on_unix_socket()
        _log.info("listening for clients on the Unix socket %s", client.unixsocket)
    if client.listen:
        with naming_address("client.listen", client.listen):
            await server.listen(client.listen)
    if client.sentinel_listen:
        with naming_address("client.sentinel_listen", client.sentinel_listen):
            await server.listen(client.sentinel_listen, as_sentinel=True)
