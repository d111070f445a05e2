"""The process of `respraft server`: one node with its ports, until SIGTERM or SIGINT.

It loads a Redis's files once, opens and checks the data directory, listens for peers, and starts the services
(`assembly.py`). After the stop (`daemon/lifecycle.py`), it flushes the state and closes the log.
A node that gives its data up to join anew stops likewise, and the process executes itself again.
"""

import asyncio
import contextlib
import locale
import logging
import os
import sys
import time
from functools import partial
from typing import Final

import uvloop

from respraft import assembly, output_buffer, signals
from respraft.bootstrap import arrival
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.own import own_addresses
from respraft.cli import health, orphans
from respraft.cli.node import repair
from respraft.commands.first_release import replay
from respraft.commands.registry import lookup
from respraft.config import MIB, REQUIRED, Config
from respraft.config.defaults import NEEDS_PORTS
from respraft.config.memory import fitted, host_bytes, is_small, shortage, vector_bytes
from respraft.config.open_files import raise_limit, shares, with_room_for_clients
from respraft.daemon.known_answers import check_packages
from respraft.daemon.lifecycle import AGAIN, Lifecycle
from respraft.engine.catalog.documentation import published
from respraft.engine.state_machine import KeyspaceMachine
from respraft.exit_codes import EXIT_FAILED, EXIT_WRONG
from respraft.library.directory import refuse_library, refuse_snapshot_of_library
from respraft.lua import libraries as lua_libraries
from respraft.lua import state as lua_state
from respraft.lua.arithmetic import fingerprint
from respraft.lua.sources import Sections
from respraft.migration.first_start import load_if_due
from respraft.node.fatal import on_loop_error, start_status, storage_advice
from respraft.node.held_level import check_hold
from respraft.node.node import ConsensusNode
from respraft.node.preflight import naming_address
from respraft.resp.errors import ReplyError
from respraft.runtime.services import Services
from respraft.search import vectors
from respraft.search.processor import numpy_obstacle
from respraft.status import metrics
from respraft.status.events import EventLog
from respraft.status.memory import limit_allocator, quiet_garbage_collector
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

_log: Final = logging.getLogger("respraft.server")


def serve(config: Config) -> int:
    """Run a node until SIGTERM or SIGINT; return the process's exit status. Raises ConfigError."""
    health.publish(_health_target(config))
    status = _serve(config)
    if status == AGAIN:
        output_buffer.drain()
        signals.hold()
        os.execv(sys.executable, sys.orig_argv)
    return status


def _health_target(config: Config) -> health.Target:
    target = health.Target(config.http.listen, config.client.unixsocket)
    if config.http.tls != REQUIRED:
        return target
    certificate = config.tls.certificate_file if config.tls.verify_clients else ""
    return target._replace(tls=REQUIRED, certificate_file=certificate, key_file=config.tls.key_file)


def _serve(config: Config) -> int:
    limit_allocator()
    raise_limit()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    locale.setlocale(locale.LC_ALL, "C")  # Lua's character classes must be the same on all nodes.
    events = EventLog()
    events.begin()
    try:
        check_packages()
        check_hold(config)
        if numpy_obstacle():
            vectors.chosen()  # It warns now, and the workers inherit the choice.
        if moved := set_aside_removed(config.node.data_dir):
            _log.warning("this node joins anew, and its data is in %s. Delete that when it has joined", moved)
        if (yielded := YIELDED_NOTE.read(config.node.data_dir)) is not None and yielded.rejoins:
            repair.rejoin(config)
        arrival.leave_listed_id(config)
        own = _fit_to_host(arrival.configured(config))
        workers = ProcessWorkers(own.node.data_dir, own.node.memory_bytes, _prepare_workers)  # It forks.
        with (
            contextlib.closing(workers),
            contextlib.closing(_opened(own, workers)) as node,
            contextlib.closing(workers),  # Its files go while the data directory is locked.
            asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
        ):
            _check_can_join(node)
            arrival.keep_role(node)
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
    load_if_due(config)
    node = ConsensusNode(
        config,
        partial(_keyspace, config, workers),
        arithmetic=fingerprint(),
        check=lambda store, log: refuse_library(config.node.data_dir, store.get, log),
    )
    node.check_received = lambda store: refuse_snapshot_of_library(store.get)
    return node


def _check_can_join(node: ConsensusNode[KeyspaceMachine]) -> None:
    """Raise StartRefused if this node has to join, and cannot."""
    if node.config.cluster.learner and node.replica.membership.founders:
        raise arrival.listed_learner(node.config)
    if node.config.cluster.join and not node.log_store.last_index():
        try:
            own_addresses(node)
        except ReplyError as error:
            raise StartRefused(f"cannot join a cluster: {error.text}") from error


def _fit_to_host(config: Config) -> Config:
    """Return the configuration within the limits of this process. Raises ConfigError."""
    host = host_bytes()
    config, few_files = with_room_for_clients(fitted(config, host), shares())
    if few_files:
        _log.log(logging.WARNING if "client.max_clients" in config.origins else logging.INFO, "%s", few_files)
    if warning := shortage(config, host):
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
    # Otherwise each worker would compile them for 30 ms.
    newest = Sections(unpacks_directly=True, wraps_struct_sizes=True)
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
    config = node.config
    asyncio.get_running_loop().set_exception_handler(on_loop_error)
    orphans.start_reaping()
    lifecycle, guard, services = Lifecycle(node), ClusterGuard(node), Services(node)
    async with contextlib.AsyncExitStack() as undo:  # Also stops what was started before an error.
        undo.push_async_callback(node.stop)
        undo.push_async_callback(services.stop)
        await guard.before_start()
        with naming_address("peer.listen", config.peer.listen):
            await node.listen()
        stored = node.replica.membership.newest
        if not config.client.listen and stored is not None and len(stored.members) > 1:
            raise StartRefused(f"this node is one of {len(stored.members)} members, and {NEEDS_PORTS}")
        listed, ports, last_save = assembly.of_server(
            services, lifecycle, guard, settings=settings, note=note, events=events, workers=workers
        )
        services.add(listed)
        await services.open()
        services.start()
        quiet_garbage_collector()
        metrics.watch_garbage_collector()
        await lifecycle.serve(ports, last_save)
    _log.info("stopped. All acknowledged writes are on disk")
    return lifecycle.finish()
