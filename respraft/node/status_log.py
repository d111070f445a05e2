"""Logs who leads the cluster, who its members are, and when its feature level rises.

There is one line for each change. While the node cannot serve clients, the reason is logged, and repeated
every minute. `StatusLog` compares samples of the node's status, so it can miss an election between two
samples.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from respraft.config import Config, founding
from respraft.net.limited_log import Grace
from respraft.node.preflight import SECRET_OPTIONAL
from respraft.peer.interface import Introduction
from respraft.presence import exists
from respraft.raft.configuration import Configuration
from respraft.raft.message import NOBODY, NodeId, Term
from respraft.raft.ready import Role
from respraft.replica.status import ReplicaStatus
from respraft.storage.files import File

REMIND_S: Final = 60.0
"""Time between two log lines about the same lasting problem."""

SECRET_REMIND_S: Final = 600.0
"""Time between two warnings that the cluster secret is optional. The first one comes at the start."""

_log: Final = logging.getLogger("respraft.raft")


class StatusLog:
    """Compares each status of a node with the previous one, and logs the differences."""

    def __init__(self, config: Config, *, clock: Callable[[], float]) -> None:
        """Begin with nothing logged.

        Args:
            config: Has the listed members and the election timeout.
            clock: Monotonic, in seconds.
        """
        self._config = config
        self._clock = clock
        self._leader: tuple[NodeId, Term] = (NOBODY, 0)
        self._leader_seen_at = clock()  # Last time with a known leader; at first the start time.
        self._problem_logged_at: dict[int, float] = {}  # By log level.
        self._grace = Grace(clock)
        self._members: Configuration | None = None
        self._stall = ""
        self._secret_warned_at = clock()
        self._level = 0  # The feature level; 0: not known yet.
        self._different: set[NodeId] = set()  # Peers with other floating point functions.

    def log_changes(
        self, status: ReplicaStatus, connected: Sequence[NodeId], *, is_stopping: bool = False
    ) -> None:
        """Log what has changed since the last call.

        Args:
            status: The node's current status.
            connected: The peers to which this node has a connection.
            is_stopping: A missing leader is not logged then: the whole cluster may be stopping.
        """
        now = self._clock()
        raft = status.raft
        self._log_members(status.applied_configuration)
        self._log_stall(status.stall)
        self._remind_of_secret(now)
        if status.level != self._level:
            if self._level:
                _log.info("the cluster uses feature level %d now", status.level)
            self._level = status.level
        if raft.leader != NOBODY:
            self._leader_seen_at = now
            self._problem_logged_at.clear()
            self._grace.end()
            if (raft.leader, raft.term) != self._leader:
                self._leader = (raft.leader, raft.term)
                who = "this node leads" if raft.role is Role.LEADER else f"node {raft.leader} leads"
                _log.info("%s in term %d", who, raft.term)
            return
        self._leader = (NOBODY, raft.term)
        if is_stopping:
            return
        patience_s = 2 * self._config.raft.election_timeout_ms / 1000
        level = self._grace.level(is_fault=bool(status.refused))
        logged_at = self._problem_logged_at.get(level)
        if now - self._leader_seen_at >= patience_s and (logged_at is None or now - logged_at >= REMIND_S):
            self._problem_logged_at[level] = now
            # All reminders of one problem are one event (`status/events.py`).
            about = {"about": f"no leader since {self._leader_seen_at}"}
            _log.log(level, "%s", self._problem(status, connected, now), extra=about)

    def compare_arithmetic(self, own: int, peer: Introduction) -> None:
        """Warn if floating point functions give other results on a peer. There is one line for each peer.

        Args:
            own: `Identity.arithmetic` of this node.
            peer: What the peer has said in the handshake.
        """
        if not own or not peer.arithmetic or own == peer.arithmetic or peer.node_id in self._different:
            return
        self._different.add(peer.node_id)
        _log.warning(
            "math.sin or other functions return a different last digit on node %d. If scripts store such "
            "numbers, the nodes have different data. Use the same C library and type of processor on all "
            "nodes",
            peer.node_id,
        )

    def _remind_of_secret(self, now: float) -> None:
        cluster = self._config.cluster
        if cluster.secret and cluster.secret_optional and now - self._secret_warned_at >= SECRET_REMIND_S:
            self._secret_warned_at = now
            _log.warning("%s", SECRET_OPTIONAL)

    def _log_stall(self, stall: str) -> None:
        before, self._stall = self._stall, stall
        data_dir = self._config.node.data_dir
        if stall and not before:
            _log.error(
                "the disk of %s hangs: the %s cannot be written. This node leaves leadership and clients to "
                "other nodes until the disk answers. Check the disk (dmesg, iostat)",
                data_dir,
                stall,
            )
        elif before and not stall:
            _log.info("the disk of %s works again", data_dir)

    def _log_members(self, configuration: Configuration | None) -> None:
        """Log the members if they have changed. The first ones are in every node's configuration file."""
        known, self._members = self._members, configuration
        if known is not None and configuration is not None and known != configuration:
            _log.info("%s", _members_text(configuration))

    def _problem(self, status: ReplicaStatus, connected: Sequence[NodeId], now: float) -> str:
        """Return why there is no leader, and what the operator can do."""
        node_id = status.raft.id
        if status.refused:
            return f"the cluster refuses this node: {status.refused}"
        configuration = status.raft.configuration
        if configuration is None:
            listed = [member.id for member in self._config.cluster.members]
            missing = [str(each) for each in listed if each != node_id and each not in connected]
            if self._config.cluster.join and node_id not in listed:
                return "this node serves no clients until it has joined the cluster at cluster.join"
            if exists(self._config.node.data_dir / File.REJOIN):
                return "this node serves no clients until it has joined its cluster again"
            if self._config.awaits_init:
                return founding.advice(self._config)
            if not listed:
                return (
                    "this node belongs to no cluster and serves no clients. Send it RAFT.CLUSTER INIT to "
                    "create a cluster, or RAFT.CLUSTER JOIN host:port to join one"
                )
            if not missing:
                return (
                    "all members are connected, but the cluster has not formed. Look for the reason in the "
                    "logs of the other nodes"
                )
            return (
                f"the cluster has not formed yet: no connection to node {', '.join(missing)}. All members "
                "must run for the first start"
            )
        voters = configuration.voters()
        reached = [voter for voter in voters if voter == node_id or voter in connected]
        needed = str(len(voters) // 2 + 1)
        if configuration.old_voters:
            needed = (
                f"majorities of both the old voters ({_list(configuration.old_voters)}) and the new ones "
                f"({_list(configuration.new_voters())}), because a change of the members was interrupted"
            )
        text = f"no leader for {now - self._leader_seen_at:.0f} s"
        groups = (
            (configuration.old_voters, configuration.new_voters()) if configuration.old_voters else [voters]
        )
        if all(2 * len({*reached} & {*group}) > len(group) for group in groups):
            links = ", or broken links between the other nodes" if len(voters) > 1 else ""
            return (
                f"{text}, although enough voters are connected ({len(reached)} of {len(voters)}). If this "
                f"lasts, look for a slow disk or an overloaded host{links}"
            )
        return (
            f"{text}. This node reaches {len(reached)} of {len(voters)} voters, itself included. An election "
            f"needs {needed}"
        )


def _members_text(configuration: Configuration) -> str:
    """Return the members of the cluster, and the outcome of a change that is in progress."""
    learners = [member.id for member in configuration.members if not configuration.is_voter(member.id)]
    text = f"voters: {_list(configuration.voters())}"
    text += f"; learners: {_list(learners)}" if learners else ""
    if configuration.planned_voters:
        waited_for = [each for each in configuration.planned_voters if not configuration.is_voter(each)]
        text += f"; waiting for {_list(waited_for)} to catch up"
    if configuration.old_voters:
        before, after = _list(configuration.old_voters), _list(configuration.new_voters())
        text += f"; changing the voters from {before} to {after}"
    return text


def _list(ids: Iterable[NodeId]) -> str:
    return ", ".join(map(str, ids))
