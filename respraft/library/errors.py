"""The errors of the library. Each class stands for one reaction of the caller.

    Error
    ├── NotExecuted          nothing was executed, and nothing will be: safe to try again
    │   ├── NoLeader             no leader was known in time
    │   ├── NotLeader            only the leader can do this; `leader` names it
    │   ├── NotMember            this node is not a member of a cluster
    │   ├── Busy                 too many commands are in progress on this node
    │   ├── Loading              this node is still replaying its log, or is copying the leader's state
    │   ├── ReadTimeout          no majority has confirmed the leader in time; for reads only
    │   ├── NotUpgraded          some member does not have this method or argument yet
    │   ├── ChangeRefused        the members cannot be changed in this way
    │   ├── Unreachable          a client could not connect or log in to any node
    │   └── Stopped              this node is not running
    ├── OutcomeUnknown       the command is executed once or never: read before you write again
    ├── ReplyLost            the command was executed once, but its reply is lost
    ├── CommandError         the state machine refused the command; nothing was changed
    ├── NoSuchEntry          the log does not contain this entry
    ├── SnapshotFailed       the state machine could not create a snapshot
    └── NodeFailed           this node's disk or state has failed, and the node has stopped

`StartRefused`, `StorageFailed` and `ConfigError` are not subclasses of `Error`. They occur only when a node
starts.
"""

from respraft.raft.message import Index, NodeId


class Error(Exception):
    """Base class of the library's errors."""


class NotExecuted(Error):
    """Nothing was executed, and nothing will be. It is safe to try again."""


class NoLeader(NotExecuted):
    """No leader was known during the whole call."""


class NotLeader(NotExecuted):
    """Only the leader can do this, and this node is not the leader."""

    def __init__(self, leader: NodeId | None) -> None:
        """`leader` is the id of the leader, or None if this node knows none."""
        super().__init__(f"this node is not the leader; node {leader} is" if leader else "no leader is known")
        self.leader = leader


class NotMember(NotExecuted):
    """This node is not a member of a cluster, or its cluster refuses it. The message says why."""


class Busy(NotExecuted):
    """This node has reached its limit for commands in progress, or its disk hangs."""


class Loading(NotExecuted):
    """This node is still replaying its log, or is copying the state of the leader."""


class ReadTimeout(NotExecuted, TimeoutError):
    """No majority has confirmed the leader in time. The result could be stale, so there is none."""


class NotUpgraded(NotExecuted):
    """Some member does not have this method or argument yet, or is not connected. The message names it."""


class ChangeRefused(NotExecuted):
    """The members cannot be changed in this way. The message says why."""


class Unreachable(NotExecuted, ConnectionError):
    """A client could not connect to any node, or the nodes refuse its password or its TLS."""


class Stopped(NotExecuted):
    """The node was not started, or has been stopped."""


class OutcomeUnknown(Error, TimeoutError):
    """A write was sent to the cluster, but not applied in time. It is executed once, or never."""


class ReplyLost(Error):
    """A write was executed once. This node received its effect in a snapshot, which contains no replies."""


class CommandError(Error):
    """The state machine refuses a command.

    A state machine raises this error before it changes anything. The caller gets it as well, from a typed
    method with its subclass and attributes. If a command raises any other exception, the caller also gets a
    CommandError. Then the node must undo the command's changes, which costs as much as restoring a snapshot.
    """

    def __init__(self, text: str, code: str = "ERR") -> None:
        """Refuse a command.

        Args:
            text: One line for people.
            code: One upper-case word for programs. Redis clients receive `-CODE text`.
        """
        super().__init__(text)
        self.text = text
        self.code = code


class NoSuchEntry(Error, LookupError):
    """The log of this node does not contain a committed entry with this index."""

    def __init__(self, index: Index, first: Index, commit: Index) -> None:
        """The log contains the committed entries from `first` to `commit`."""
        held = f"entries {first} to {commit}" if commit >= first else "no entries"
        super().__init__(f"there is no committed entry {index}: this node has {held}")
        self.index = index
        self.first = first
        self.commit = commit


class SnapshotFailed(Error):
    """The state machine could not create a snapshot. `__cause__` is its exception."""


class NodeFailed(Error):
    """This node has stopped, because its disk or its state has failed. `__cause__` is the reason.

    Acknowledged writes are safe. Writes in progress are executed once, or never.
    """
