"""Puts a node together: the list of services for `respraft server`, and that for a node of the library.

Services start from the top of a list, and stop from its end (`runtime/services.py`).
"""

from collections.abc import Iterator
from dataclasses import replace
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
from respraft.runtime.services import OneJob, Service, Services
from respraft.server.clients.farewell import Farewell
from respraft.server.commands.info import client_bytes
from respraft.server.commands.standalone import standalone_table
from respraft.server.commands.table import COMMANDS
from respraft.server.keyspace_service import KeyspaceService
from respraft.server.ports import ClientPorts
from respraft.server.server import Server
from respraft.services.admin import Admin
from respraft.services.announce import Announcer
from respraft.services.backups.environment import BackupEnvironment
from respraft.services.backups.schedule import BackupSchedule
from respraft.services.backups.stopped import StoppedBackups
from respraft.services.consensus import Consensus
from respraft.services.disk import disk_watch_of
from respraft.services.groups import Groups, store_claim
from respraft.services.integrity.bad_reads import BadReads
from respraft.services.integrity.consistency_check import ConsistencyCheck
from respraft.services.integrity.fingerprint_check import FingerprintCheck
from respraft.services.lag import LagWatch
from respraft.services.node_reports import Reports, views_by_links
from respraft.services.peer_tls import PeerTls
from respraft.services.saving.dumps import Dumps
from respraft.services.saving.last_save import LastSave
from respraft.services.saving.save_points import SavePoints
from respraft.services.supervision import Supervision
from respraft.status.events import EventLog
from respraft.status.memory import keep_releasing
from respraft.storage.rejoin import Rejoin
from respraft.worker.processes import ProcessWorkers


def of_server(
    services: Services,
    lifecycle: Lifecycle,
    guard: ClusterGuard,
    *,
    settings: Config,
    note: Rejoin | None,
    events: EventLog,
    workers: ProcessWorkers,
) -> list[Service]:
    """Return the services of a Redis server. `settings` are the operator's, and `note` is a repair's."""
    node: ConsensusNode[KeyspaceMachine] = services.node
    send = services.bus.sender
    server, ports, for_clients = serving(services, guard, COMMANDS, standalone_table(COMMANDS))
    lifecycle.ports, ports.naming, server.admin.stop = ports, naming_address, lifecycle.end
    reports = Reports(send(Reports), applied_index=lambda: node.replica.applied_index)
    server.stats.views, server.stats.events = reports.views, events
    keyspace = KeyspaceService(server, node.machine)
    saving = _saving(server, lifecycle, workers)
    logins = ChangedLogins(server)
    configured = ConfiguredState(server, lifecycle, logins)
    page, findings = page_of(services, server, reports), findings_of(services, reports.views)
    collector = Collector(server, findings)
    digests = ConsistencyCheck(node, send=send(ConsistencyCheck), scan=node.machine.begin_scan)
    return [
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
        *_backups(server, reports),  # They archive the last entries, when all below has stopped.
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
        *saving,
        Overrides(server, configured),
        Credentials(node, server, logins.look_at_password),
        OneJob(
            "release of memory",
            partial(keep_releasing, lambda: node.machine.cached_bytes + client_bytes(server)),
        ),
    ]


def of_library(services: Services, table: CommandTable) -> tuple[list[Service], ClientPorts | None]:
    """Return the services of a node in a user's program, and its ports for Redis clients if it has any."""
    node = services.node
    always = [Consensus(node), LagWatch(node), PeerTls(node), findings_of(services, views_by_links)]
    if not (node.config.client.listen or node.config.client.unixsocket):
        return always, None
    _, ports, for_clients = serving(services, ClusterGuard(node), table, table)
    return [*always, ports, *for_clients], ports


def serving(
    services: Services, guard: ClusterGuard, table: CommandTable, standalone: CommandTable
) -> tuple[Server, ClientPorts, list[Service]]:
    """Return what Redis clients need with any state machine: a server, its ports, and its services."""
    node, server = services.node, Server(services, guard, table, standalone)
    ports = ClientPorts(server)
    farewell = Farewell(
        node,
        services.bus.sender(Farewell),
        clients=ports.leavers,
        switchover=ports.await_agreement,
        redirect=ports.redirect_clients,
    )
    server.admin = admin = Admin(services, guard, Cluster(node, guard, farewell.prepare))
    server.groups = Groups(
        node,
        server.effects,
        server.remote.replica_waits,
        ownership=server.upstream.ownership,
        slots=lambda: node.machine.slots,
        status=services.status,
    )
    server.groups.store_claim = partial(store_claim, node.config.node.data_dir)
    node.when_claimed = server.groups.claim
    return server, ports, [guard, server.stats, server, server.remote, server.pubsub, farewell, admin.upgrade]


def _saving(server: Server, lifecycle: Lifecycle, workers: ProcessWorkers) -> list[Service]:
    node, persistence = server.node, server.admin.persistence
    persistence.dumps = dumps = Dumps(node, workers.new_call)
    persistence.points = SavePoints(node, dumps, lambda: server.check_serving()[0])
    persistence.last_save = lifecycle.last_save = LastSave(node, lifecycle.ports, dumps)
    server.config = replace(server.config, storage=dumps.file.storage)
    return [persistence, persistence.points]


def _backups(server: Server, reports: Reports) -> Iterator[Service]:
    config, schedule = server.node.config, None
    yield server.admin.backups
    environment = BackupEnvironment(config.node.data_dir, reports.backups)
    if config.backup.directory:
        schedule = BackupSchedule(server.node, environment)
    server.admin.backup_schedule = service = schedule or StoppedBackups(server.node, environment)
    yield service
    server.groups.branch = lambda: reports.branch(schedule.status() if schedule else None)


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
