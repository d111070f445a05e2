"""Puts a node together: the list of services for `respraft server`, and that for a node of the library.

Services start from the top of a list, and stop from its end (`runtime/services.py`).
"""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from respraft.backup.new_cluster import NEW_CLUSTER_NOTE
from respraft.bootstrap import arrival
from respraft.bootstrap.arrival import AutoJoin
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.members import Cluster
from respraft.config import Config
from respraft.daemon.changed_logins import ChangedLogins
from respraft.daemon.configured_state import ConfiguredState
from respraft.daemon.credentials import Credentials
from respraft.daemon.founding import Founding
from respraft.daemon.lifecycle import Lifecycle
from respraft.daemon.overrides import Overrides
from respraft.daemon.user_reset import UserReset
from respraft.engine.catalog.table import CommandTable
from respraft.engine.state_machine import KeyspaceMachine
from respraft.monitoring.collector import Collector
from respraft.monitoring.finding_log import findings_of
from respraft.monitoring.http_port import HttpPort
from respraft.monitoring.status_page import page_of
from respraft.node.node import ConsensusNode
from respraft.node.preflight import naming_address
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.services import OneJob, Service, Services
from respraft.server.clients.farewell import Farewell
from respraft.server.commands.client import run_for_peer
from respraft.server.commands.info import client_bytes
from respraft.server.commands.standalone import standalone_table
from respraft.server.commands.table import COMMANDS
from respraft.server.keyspace_service import KeyspaceService
from respraft.server.ports import ClientPorts, Naming, unnamed
from respraft.server.remote.service import Remote
from respraft.server.server import Server
from respraft.services.admin import Admin
from respraft.services.announce import Announcer
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.schedule import BackupSchedule
from respraft.services.backups.stopped import StoppedBackups
from respraft.services.consensus import Consensus
from respraft.services.disk import disk_watch_of
from respraft.services.groups import groups_of
from respraft.services.integrity.bad_reads import BadReads
from respraft.services.integrity.consistency_check import ConsistencyCheck
from respraft.services.integrity.fingerprint_check import FingerprintCheck
from respraft.services.lag import LagWatch
from respraft.services.node_reports import Reports, Views, own_view, views_by_links
from respraft.services.peer_tls import PeerTls
from respraft.services.saving.dumps import Dumps
from respraft.services.saving.last_save import LastSave
from respraft.services.saving.persistence import persistence_of
from respraft.services.supervision import Supervision
from respraft.status.events import EventLog
from respraft.status.memory import keep_releasing
from respraft.storage.rejoin import Rejoin
from respraft.worker.processes import ProcessWorkers


@dataclass(frozen=True, kw_only=True)
class Process:
    """What a server has only in a process of its own. The defaults are for a node in a user's program."""

    stop: Callable[[], None] | None = None
    dumps: Dumps | None = None
    backups: BackupSchedule | StoppedBackups | None = None
    branch: Callable[[], str] = str
    views: Views = own_view
    events: EventLog = field(default_factory=EventLog)
    naming: Naming = unnamed


def of_server(
    services: Services,
    lifecycle: Lifecycle,
    guard: ClusterGuard,
    *,
    settings: Config,
    note: Rejoin | None,
    events: EventLog,
    workers: ProcessWorkers,
) -> tuple[list[Service], ClientPorts, LastSave]:
    """Return the services of a Redis server, and the arguments of `Lifecycle.serve`.

    `settings` are the operator's, and `note` is a repair's.
    """
    node: ConsensusNode[KeyspaceMachine] = services.node
    send = services.bus.sender
    reports = Reports(send(Reports), applied_index=lambda: node.replica.applied_index)
    environment = BackupEnvironment(node.config.node.data_dir, reports.backups)
    schedule = BackupSchedule(node, environment) if node.config.backup.directory else None
    backups = schedule or StoppedBackups(node, environment)
    process = Process(
        stop=lifecycle.end,
        dumps=Dumps(node, workers.new_call),
        backups=backups,
        branch=lambda: reports.branch(schedule.status() if schedule else None),
        views=reports.views,
        events=events,
        naming=naming_address,
    )
    server, ports, for_clients = serving(services, guard, COMMANDS, standalone_table(COMMANDS), process)
    persistence = server.admin.persistence
    assert persistence.points is not None and persistence.last_save is not None, "the process has dumps"
    keyspace = KeyspaceService(server, node.machine)
    logins = ChangedLogins(server)
    configured = ConfiguredState(server, ports, lifecycle, logins)
    page, findings = page_of(services, server, reports), findings_of(services, reports.views)
    collector = Collector(server, findings)
    digests = ConsistencyCheck(node, send=send(ConsistencyCheck), scan=node.machine.begin_scan)
    listed = [
        Consensus(node, collector.collect),
        # The ports come before anything that writes, so an address in use changes nothing on the disk.
        ports,
        HttpPort(server, collector, page),
        keyspace,
        disk_watch_of(node, services.pins),
        LagWatch(node),
        PeerTls(node, lambda: node.machine.slots),
        reports,
        page,
        server.admin.backups,
        backups,  # They archive the last entries, when all below has stopped.
        findings,
        Supervision(node),
        digests,
        FingerprintCheck(node, send=send(FingerprintCheck), give_up=digests.replace_state),
        BadReads(node.replica.deaths, node.machine.read_quarantine, send(BadReads)),
        Founding(guard, lifecycle),
        guard.succession,
        # These can make the node unready, and the first reason is shown.
        server.groups,
        *_arrival(server, lifecycle, settings, note),
        Announcer(node, settings, server.admin.cluster, send(Announcer)),
        UserReset(node, server.groups, server.accounts, configured.opened),
        logins,
        configured,
        *for_clients,
        # Nothing depends on the rest.
        persistence,
        persistence.points,
        Overrides(server, configured),
        Credentials(node, server, logins.look_at_password),
        OneJob(
            "release of memory",
            partial(keep_releasing, lambda: node.machine.cached_bytes + client_bytes(server)),
        ),
    ]
    return listed, ports, persistence.last_save


def of_library(services: Services, table: CommandTable) -> tuple[list[Service], ClientPorts | None]:
    """Return the services of a node in a user's program, and its ports for Redis clients if it has any."""
    node = services.node
    always = [Consensus(node), LagWatch(node), PeerTls(node), findings_of(services, views_by_links)]
    if not (node.config.client.listen or node.config.client.unixsocket):
        return always, None
    _, ports, for_clients = serving(services, ClusterGuard(node), table, table)
    return [*always, ports, *for_clients], ports


def serving(
    services: Services,
    guard: ClusterGuard,
    table: CommandTable,
    standalone: CommandTable,
    process: Process | None = None,
) -> tuple[Server, ClientPorts, list[Service]]:
    """Return what Redis clients need with any state machine: a server, its ports, and its services.

    Commands call `Groups` and `Admin`, so these come first. Where they act on clients in turn, they get a
    lambda that is bound late: nobody calls one before the services start.
    """
    node, process = services.node, process or Process()
    effects: EffectQueue = EffectQueue(
        want=node.machine.want_effects,
        call_soon=asyncio.get_running_loop().call_soon,
        first_new_revision=lambda: node.machine.first_revision(node.replica.inherited_index + 1),
        record=lambda changes: server.pubsub.change_feed.record(changes),  # noqa: PLW0108
        record_gap=lambda: server.pubsub.change_feed.record_gap(),  # noqa: PLW0108
        on_awaited=lambda kinds: remote.commit_hints.tell_leader(kinds),  # noqa: PLW0108
    )
    remote: Remote = Remote(services, effects, lambda *request: run_for_peer(server, *request))
    groups = groups_of(services, effects, remote.replica_waits, process.branch)
    farewell = Farewell(node, services.bus.sender(Farewell), lambda: ports)
    admin = Admin(
        services,
        guard,
        Cluster(node, guard, farewell.prepare),
        persistence=persistence_of(node, process.dumps, lambda: server.check_serving()[0], lambda: ports),
        backup_schedule=process.backups,
        stop=process.stop,
    )
    server: Server = Server(
        services,
        table,
        standalone,
        admin=admin,
        groups=groups,
        effects=effects,
        remote=remote,
        views=process.views,
        events=process.events,
    )
    ports: ClientPorts = ClientPorts(server, process.naming)
    return server, ports, [guard, server.stats, server, remote, server.pubsub, farewell, admin.upgrade]


def _arrival(
    server: Server, lifecycle: Lifecycle, settings: Config, note: Rejoin | None
) -> Iterator[Service]:
    node = server.node
    if note is not None:
        yield OneJob("joining after a repair", partial(arrival.rejoin, node, note, settings))
    elif node.config.cluster.join:
        yield AutoJoin(node, lifecycle.start_again)
    if others := NEW_CLUSTER_NOTE.read(node.config.node.data_dir):
        yield OneJob("growing after a restore", partial(arrival.regroup, node, server.admin.cluster, others))
