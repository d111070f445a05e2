"""Connects a Redis server to the keyspace: its messages, scripts, logins, slots and status fields."""

import asyncio
import logging
from dataclasses import replace

from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.revision_clock import EXACT_MAX
from respraft.runtime.services import Service
from respraft.server.clients.script_renewal import ScriptRenewal
from respraft.server.pubsub.cuts import Cuts
from respraft.server.pubsub.script_counts import ScriptCounts
from respraft.server.server import Server
from respraft.services.saving.persistence import flush_soon
from respraft.status.node_status import LONG_COMMANDS_SHOWN, NodeStatus
from respraft.status.node_view import NodeView
from respraft.status.risks import NO_BACKUPS


class KeyspaceService(Service):
    name = "keyspace"

    def __init__(self, server: Server, keyspace: KeyspaceMachine) -> None:
        node, replica, subscriptions = server.node, server.replica, server.subscriptions
        loop = asyncio.get_running_loop()
        self._server = server
        self._keyspace = keyspace
        self._has_stored_map = keyspace.slots is not None
        self._leave_standalone()
        if replica.applied_index == 0 or self._upgrades_alone():
            replica.level_wait.begin()
        node.needs_login = self._needs_login
        server.groups.when_changed = self._slots_changed
        server.pubsub.cuts = Cuts(
            submit=node.driver.submit,
            hurry=replica.hurry_barrier,
            first_revision=keyspace.first_revision,
            newest_revision=server.newest_revision,
            call_later=loop.call_later,
        )
        keyspace.keep_events(subscriptions.notifications.kept_kinds)
        keyspace.count_receivers(subscriptions.receivers)
        replica.count_subscribers(ScriptCounts(subscriptions, keyspace.channels_in).for_batch)
        keyspace.meter.attach(
            on_slow=server.stats.slow_log.add, running_function=server.busy.running_function
        )
        keyspace.meter.renew_script = ScriptRenewal(node.driver.submit, loop.call_soon).add

    def in_status(self, status: NodeStatus) -> NodeStatus:
        return replace(
            status, unloadable_items=self._keyspace.unloadable_items(), imports=self._keyspace.imports()
        )

    def in_view(self, view: NodeView) -> NodeView:
        keyspace, time_ms = self._keyspace, self._server.replica.next_log_time_ms
        return view.amended(
            full_disks=keyspace.full_disks(time_ms),
            quarantined=tuple(keyspace.quarantined(time_ms)[-LONG_COMMANDS_SHOWN:]),
            failed_indexes=len(keyspace.failed_indexes()),
            large_revisions=self._server.newest_revision() > EXACT_MAX,
            risks=view.risks if self._server.config.backup.directory else (NO_BACKUPS, *view.risks),
        )

    def _needs_login(self) -> bool:
        """The users of a redis.conf count before they are stored."""
        config, accounts = self._server.node.config, self._server.accounts
        return bool(config.client.requirepass) or config.redis.users is not None or not accounts.is_open

    def _upgrades_alone(self) -> bool:
        """Tell whether this node is about to raise the feature level, as after an upgrade or a restore."""
        replica = self._server.replica
        configuration = replica.status().applied_configuration
        is_alone = configuration is not None and len(configuration.members) == 1
        is_older = replica.compat.level < replica.identity.level
        return is_alone and is_older and replica.inherited_index == replica.applied_index

    def _leave_standalone(self) -> None:
        """Give all clients the commands of a cluster, if it is sharded."""
        server = self._server
        if server.config.client.standalone and server.slots is not None:
            logging.getLogger("respraft.clients").error(
                "client.standalone has no effect, because the cluster is sharded. Set it to false, and let "
                "clients use Cluster mode"
            )
        server.clients.renew_checks()

    def _slots_changed(self) -> None:
        """Send away the clients that wait for keys or shard channels of other groups."""
        server = self._server
        slots = server.slots
        if slots is None or server.has_lost_slots():
            server.clients.close_waiting()
            return
        if not self._has_stored_map:  # So that `submit` has it from the next start on.
            self._has_stored_map = True
            self._leave_standalone()
            flush_soon(server.node)
        server.blocked.redirect()
        for client in server.subscriptions.end_shard_channels(slots.serves):
            client.renew_check()
