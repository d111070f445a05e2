"""A node joins its cluster without an operator: with `cluster.join`, after a repair, and after a restore.

`decision.py` says when it may, and `joining.py` has the steps.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from respraft.backup.new_cluster import NEW_CLUSTER_NOTE, Founder
from respraft.bootstrap.decision import Act
from respraft.bootstrap.joining import Dropped, Joining, NotYet, SelfJoining
from respraft.bootstrap.members import Cluster, reply_of
from respraft.bootstrap.own import is_listed
from respraft.config import Config, is_exposed
from respraft.net.limited_log import Grace
from respraft.node.node import ConsensusNode
from respraft.presence import exists
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY
from respraft.replica.membership.conf_change import AddMember
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.runtime.jobs import Jobs, retry
from respraft.runtime.refusals import UNREACHABLE
from respraft.runtime.services import Service
from respraft.storage.files import File
from respraft.storage.interface import StartRefused
from respraft.storage.log import open_log
from respraft.storage.rejoin import (
    LEARNER_NOTE,
    REJOIN_NOTE,
    Learner,
    Rejoin,
    check_rejoin,
    mark_removed,
)

RETRY_S: Final = 0.5
SLOW_RETRY_S: Final = 1.0
LOOK_S: Final = 0.05
REMIND_S: Final = 60.0
"""Time between two log lines about the same problem."""

_log: Final = logging.getLogger("respraft.server")


class AutoJoin(Service):
    name = "joining"

    def __init__(self, node: ConsensusNode[Any], start_again: Callable[[], None]) -> None:
        """Prepare, before the node takes part in anything. `start_again` begins to restart the process."""
        self._node = node
        self._start_again = start_again
        raft = node.replica.status().raft
        self._is_new = not raft.last_index and not raft.term
        self._problem = ""
        self._logged_s = 0.0
        self._level = logging.NOTSET
        self._grace = Grace(time.monotonic)
        self._joins = self._is_new

    @property
    def unready(self) -> str:
        if not self._joins or self._node.replica.membership.removed:
            return ""
        return f"cannot join the cluster yet: {self._problem}" if self._problem else "joins the cluster"

    def start(self, jobs: Jobs) -> None:
        jobs.run(self.run)

    async def run(self) -> None:
        """Return when this node is a member, or stays out."""
        watching = asyncio.create_task(self._was_removed_before())
        try:
            if not self._is_new:
                await asyncio.sleep(RETRY_S)  # A member sees that it is one when it has replayed its log.
            await self._join()
            is_out = await watching
        except Dropped:
            _log.error(
                "this node was removed while it joined. To let it join again, stop it and delete %s",
                self._node.config.node.data_dir,
            )
            is_out = not self._is_new
        finally:
            watching.cancel()
        if is_out and self._node.config.cluster.rejoin_after_removal:
            await self._come_back()

    async def _join(self) -> None:
        node, joining = self._node, None
        membership = node.replica.membership
        while not is_listed(node) and not membership.removed:
            try:
                joining = joining or SelfJoining(node)
                await joining.join()
            except ReplyError as error:
                if isinstance(error, NotYet) and error.act is Act.FOUND:
                    node.form()
                else:
                    self._report(error)
                await self._pause()
        self._joins = False

    async def _pause(self) -> None:
        """Wait before the next attempt, or until all listed nodes have connected or formed a cluster."""
        membership = self._node.replica.membership
        could_form = membership.can_form
        for _ in range(round(RETRY_S / LOOK_S)):
            await asyncio.sleep(LOOK_S)
            if is_listed(self._node) or membership.can_form > could_form:
                return

    async def _was_removed_before(self) -> bool:
        """Return True if this node learns of its removal before it has seen a leader; else False."""
        replica = self._node.replica
        while not (self._is_new or replica.leader != NOBODY or replica.has_session):
            if replica.membership.removed:
                return True
            await asyncio.sleep(LOOK_S)
        return False

    async def _come_back(self) -> None:
        async def prepare() -> None:
            try:
                await SelfJoining(self._node).ask_a_member()
                mark_removed(self._node.config.node.data_dir)
            except OSError as error:
                raise ReplyError("ERR", str(error)) from error

        await retry(prepare, (ReplyError,), lambda error, _pause_s: self._report(error), RETRY_S)
        _log.info("this node was removed, and starts again as a new member (cluster.rejoin_after_removal)")
        self._start_again()

    def _report(self, error: ReplyError) -> None:
        text, peer = error.text, self._node.config.announced[0]
        if error.code == UNREACHABLE and not is_exposed(peer):
            text += f". Other hosts cannot reach {peer}: set peer.listen or peer.announce"
        state = self._node.replica.status()
        is_away = error.code == "CLUSTERDOWN"
        if is_away and state.raft.configuration is not None and not state.removed:
            return  # It is probably a member, and `StatusLog` says why it has no leader.
        level = self._grace.level(is_fault=not isinstance(error, NotYet) or error.is_fault)
        if (text, level) != (self._problem, self._level) or time.monotonic() - self._logged_s > REMIND_S:
            self._problem, self._level, self._logged_s = text, level, time.monotonic()
            _log.log(level, "cannot join the cluster yet, and keeps trying: %s", text)


# -- Learners --------------------------------------------------------------------------------------


def leave_listed_id(config: Config) -> None:
    """Let a new learner in `cluster.members` join under another id. Raises StartRefused and StorageFailed.

    With the listed one, it would form a cluster with the others, as a voter.
    """
    data_dir, cluster = config.node.data_dir, config.cluster
    if not cluster.learner or config.node.id not in [each.id for each in cluster.members]:
        return
    if not exists(data_dir / File.LOG):
        if not cluster.join:
            raise listed_learner(config)
        open_log(data_dir, 0, cluster.id, replaces=config.node.id).close()


def listed_learner(config: Config) -> StartRefused:
    """Return the error for a node with `cluster.learner` that would form a cluster."""
    return StartRefused(
        f"cluster.learner is set, but {config.node.data_dir} has no data, so cluster.members would make this "
        "node a voter of a new cluster. To join a running cluster, run `respraft repair --rejoin` with the "
        "node's flags or --config FILE. To found one, remove cluster.learner"
    )


def keep_role(node: ConsensusNode[Any]) -> None:
    """Keep a note while this node is a learner. Once it is removed, the cluster does not know its role."""
    data_dir, membership = node.config.node.data_dir, node.replica.membership
    noted = LEARNER_NOTE.read(data_dir)

    def note(voter: bool) -> None:
        nonlocal noted
        role = None if voter else Learner(membership.origin)
        try:
            if role != noted:
                LEARNER_NOTE.write(data_dir, role) if role else LEARNER_NOTE.remove(data_dir)
                noted = role
        except OSError as error:
            _log.warning("cannot change %s: %s", data_dir / File.LEARNER, error)

    membership.on_role = note


# -- After a repair --------------------------------------------------------------------------------


def configured(config: Config) -> Config:
    """Return the configuration with the addresses that the node had before the repair.

    Raises:
        StartRefused: The note of the repair cannot be read.
    """
    note = REJOIN_NOTE.read(config.node.data_dir)
    if note is None:
        return config
    return replace(
        config,
        peer=replace(config.peer, advertise=note.peer),
        client=replace(config.client, advertise=note.client),
    )


def note_of(node: ConsensusNode[Any]) -> Rejoin | None:
    """Return the note of a repair, if this node has to join again. Log which node this one has replaced.

    Raises:
        StartRefused: A repair was interrupted.
    """
    identity, data_dir = node.log_store.identity(), node.config.node.data_dir
    note = REJOIN_NOTE.read(data_dir)
    if note is not None:
        check_rejoin(data_dir, note, identity)
    if identity.replaces and identity.node_id:
        _log.info(
            "this node is node %d. It replaces node %d, which lost data or was removed. The configuration "
            "may keep the old id",
            identity.node_id,
            identity.replaces,
        )
    return note


async def rejoin(node: ConsensusNode[Any], note: Rejoin, file: Config) -> None:
    """Join the cluster again.

    Args:
        node: This node, with the addresses in the note.
        note: The note of the repair.
        file: The configuration as it is in the file. Its addresses are newer than those in the note if the
            node had moved before the repair.
    """
    own = [
        address
        for address in (file.peer.announce, file.peer.advertise, file.peer.listen, note.peer)
        if address
    ]
    contacts = list(dict.fromkeys([*file.cluster.join, *note.contacts]))
    _log.info(
        "this node lost data and joins its cluster again: asking %s for a new id",
        " or ".join(contacts),
    )
    logged = ""
    while not is_listed(node):
        if node.replica.status().removed:
            _log.warning(
                "this node was removed from the cluster while it joined. Run `respraft repair --rejoin` again"
            )
            return
        try:
            await Joining(node, contacts, in_place_at=own).join()
        except ReplyError as error:
            if error.text != logged:
                logged = error.text
                _log.warning("cannot join the cluster yet; trying again every second: %s", logged)
            await asyncio.sleep(SLOW_RETRY_S)
    REJOIN_NOTE.remove(node.config.node.data_dir)
    _log.info("joined the cluster again as node %d", node.node_id)


# -- After a restore -------------------------------------------------------------------------------


async def regroup(node: ConsensusNode[Any], cluster: Cluster, others: Sequence[Founder]) -> None:
    """Add the other nodes of `cluster.members`, which wait with empty directories for the cluster to form.

    Then remove the note about them (`backup/new_cluster.py`).
    """
    _log.info(
        "this node has founded a new cluster from a backup. It adds %s when they run with an empty directory",
        " and ".join(f"node {other.id}" for other in others),
    )
    logged = ""
    for other in others:
        member = Member(other.id, other.peer, other.client, 0, voter=True)
        while not _is_known(node, member):
            try:
                reply = await reply_of(cluster.change(AddMember(member), lambda _done: OK))
            except ReplyError as error:
                reply = error
            if isinstance(reply, ReplyError):
                if reply.text != logged and reply.code != "INPROG":
                    logged = reply.text
                    _log.warning("cannot add node %d yet; trying again every second: %s", other.id, logged)
                await asyncio.sleep(SLOW_RETRY_S)
    NEW_CLUSTER_NOTE.remove(node.config.node.data_dir)
    _log.info("all nodes of cluster.members belong to the new cluster")


def _is_known(node: ConsensusNode[Any], other: Member) -> bool:
    """Return whether a node is a member, perhaps under another id, or was one and has been removed."""
    configuration = node.replica.status().applied_configuration
    return configuration is not None and (
        other.id in configuration.removed_ids
        or any(other.id == each.id or other.peer == each.peer for each in configuration.members)
    )
