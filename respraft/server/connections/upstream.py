"""The part of the server that each command of a connection passes. `interface.py` has the other parts."""

from abc import abstractmethod

from respraft.keyspace.slots import Slots
from respraft.native import mypyc_attr
from respraft.replica.answer import Refusal
from respraft.replica.bundle import Bundle


@mypyc_attr(allow_interpreted_subclasses=True)
class Upstream:
    @property
    def upstream(self) -> "Upstream":
        """This object, for those who know it as an `Owner`."""
        return self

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
