"""The interface through which client connections reach the replica. `server/gateway.py` implements it."""

from abc import abstractmethod

from respraft.keyspace.slots import Slots
from respraft.native import mypyc_attr
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle, Client
from respraft.resp.errors import ReplyError


@mypyc_attr(allow_interpreted_subclasses=True)
class Upstream:
    @property
    @abstractmethod
    def now_ms(self) -> float:
        """A monotonic clock."""

    @property
    @abstractmethod
    def slots(self) -> Slots | None:
        """The slots of this group, as this node knows them. None: the cluster is not sharded."""

    @property
    @abstractmethod
    def is_congested(self) -> bool:
        """Whether so many writes wait for their commit that sockets should not be read."""

    @abstractmethod
    def has_indexes(self) -> bool:
        """Tell whether a database has a search index."""

    @abstractmethod
    def submit(self, commands: Bundle, /) -> Refusal | None:
        """Give a client's commands to the node."""

    @abstractmethod
    def reserve_barrier(self) -> int:
        """See `Replica.reserve_barrier`."""

    @abstractmethod
    def withdraw(self, client: Client) -> bool:
        """Drop a client's commands, unless they may have been executed. Tell whether writes were dropped."""

    @abstractmethod
    def keep_place(self, bundle: Bundle, for_ms: float) -> bool:
        """See `Proposer.keep_place`. Return False if the bundle has not reached the replica yet."""

    @abstractmethod
    def holds_writes(self) -> bool:
        """Tell whether new writes wait for a long write."""

    @abstractmethod
    def refusal_error(self, refusal: Refusal) -> ReplyError:
        """Return the error reply for refused commands, and note the refusal for the status."""
