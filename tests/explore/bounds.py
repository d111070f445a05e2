"""What may happen in a search of all orders."""

from dataclasses import dataclass, replace
from enum import StrEnum

from respraft.raft.message import NodeId


class Event(StrEnum):
    """An input of a node that is not a message. The value describes it in a path."""

    WRITE = "proposes a write"
    READ = "begins a read"
    CRASH = "crashes and restarts"
    ELECTION = "campaigns without a pre-vote, even against a live leader"
    PRE_VOTE = "asks for pre-votes"
    LEADER_TIMEOUT = "gives up its leader, or steps down"
    TRANSFER = "begins a leadership transfer"
    CHANGE = "begins the membership change"
    # These only end what another event has begun, so they need no budget.
    SYNC = "syncs its log"
    TRANSFER_TIMEOUT = "gives up the leadership transfer"


@dataclass(frozen=True)
class Bounds:
    """The budget of a search, and what it leaves out to stay small."""

    budget: tuple[Event, ...]  # Each of them happens at most once on a path, at any time and on any node.
    instant: tuple[NodeId, ...] = ()  # Nodes that sync in the turn in which they write.
    isolated: tuple[NodeId, ...] = ()  # Nodes that take no input.
    candidates: tuple[NodeId, ...] = ()  # If set, only these begin an election or a pre-vote by themselves.
    loses_refusals: bool = False  # The first leader does not hear that an append was refused.

    def __post_init__(self) -> None:
        assert self.budget.count(Event.READ) <= 1, "the invariants follow only one read"

    def plus(self, event: Event) -> Bounds:
        return replace(self, budget=(*self.budget, event))

    def __str__(self) -> str:
        words = [f"{each.name.lower()}={self.budget.count(each)}" for each in Event if each in self.budget]
        for name in ("instant", "isolated", "candidates"):
            if ids := getattr(self, name):
                words.append(f"{name}={','.join(f'n{each}' for each in ids)}")
        if self.loses_refusals:
            words.append("loses_refusals")
        return " ".join(words)
