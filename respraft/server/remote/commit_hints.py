"""Lets the leader tell a follower of a commit at once if clients of the follower wait for its effects.

Usually a follower learns of a commit with the next entries, or after a tick (`raft/leader.py`). Its
subscribers and blocked clients would then be up to 50 ms late. So a follower tells the leader which kinds of
effects its clients wait for. When the leader has applied an entry with such an effect, it reports the commit.
A follower whose clients read after READONLY wants all entries and commits at once
(`replica/reads/catch_up.py`).

The follower repeats this every second, and the leader forgets what is not repeated. So a change of
leader needs no special care. This module only shortens a delay. No effect is lost without it.
"""

import struct
from collections.abc import Callable, Sequence
from functools import reduce
from operator import or_
from typing import Final

from respraft.engine.effect_types import Effect
from respraft.node.interface import BusReceiver, EffectReceiver
from respraft.raft.message import NOBODY, NodeId
from respraft.runtime.bus import Send
from respraft.runtime.effect_queue import EffectQueue

_KINDS: Final = struct.Struct("<I")

_ALL_COMMITS: Final = 1 << 31
"""Stands among the kinds. No effect has it."""

READERS_TICKS: Final = 60
"""A follower wants all commits for so long after its last stale read."""


class CommitHints(BusReceiver, EffectReceiver):
    topic = b"i"

    def __init__(
        self,
        effects: EffectQueue,
        *,
        send: Send,
        other_leader: Callable[[], NodeId],
        report_commit: Callable[[NodeId], None],
        report_all: Callable[[list[NodeId]], None] = lambda _followers: None,
    ) -> None:
        """Begin without hints.

        Args:
            effects: Knows what the clients of this node wait for, and calls `tell_leader` with it.
            send: Sends a bus message.
            other_leader: Returns the leader. NOBODY: there is none, or this node leads.
            report_commit: Lets this node tell a follower of all commits so far.
            report_all: Gets the followers that want all commits from now on.
        """
        self._effects = effects
        self._send_to = send
        self._other_leader = other_leader
        self._report_commit = report_commit
        self._report_all = report_all
        self._readers_ticks = 0  # For how long this node wants all commits.
        self._readers_leader = NOBODY  # At the last stale read.
        self._with_readers: dict[NodeId, int] = {}  # For how many ticks each follower gets all commits.
        self._told = 0  # The kinds that the leader was told since the last tick.
        self._followers: dict[NodeId, int] = {}  # The kinds that each one waits for.
        self._repeated: dict[NodeId, int] = {}  # Those that were told since the last tick.

    def tick(self) -> None:
        """Repeat the hint of this node, and forget those that followers have not repeated."""
        self._told, self._readers_ticks = 0, max(0, self._readers_ticks - 1)
        self.tell_leader(self._effects.awaited | (_ALL_COMMITS if self._readers_ticks else 0))
        self._followers, self._repeated = self._repeated, {}
        self._with_readers = {each: ticks - 1 for each, ticks in self._with_readers.items() if ticks}
        self._listen()

    def note_stale_read(self) -> bool:
        """Ask the leader for all commits. Tell whether that is new, so that this node may be behind."""
        leader = self._other_leader()
        is_new = leader != NOBODY and (leader != self._readers_leader or not self._readers_ticks)
        self._readers_ticks, self._readers_leader = READERS_TICKS, leader
        if is_new:
            self._told &= ~_ALL_COMMITS
            self.tell_leader(_ALL_COMMITS)
        return is_new

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the hint of a follower."""
        if len(data) != _KINDS.size:
            raise ValueError(f"it has {len(data)} bytes instead of {_KINDS.size}")
        [kinds] = _KINDS.unpack(data)
        if kinds & _ALL_COMMITS:
            self._with_readers[sender] = 2  # So a hint that is a little late leaves no gap.
            kinds ^= _ALL_COMMITS
        self._repeated[sender] = self._repeated.get(sender, 0) | kinds
        self._followers[sender] = self._followers.get(sender, 0) | kinds
        self._listen()
        self._report_commit(sender)  # An effect may have come before this bus message.

    def on_effects(self, effects: Sequence[Effect]) -> None:
        """Report the commit to the followers that wait for one of these effects."""
        kinds = reduce(or_, {effect.kind for effect in effects})
        for follower, awaited in self._followers.items():
            if awaited & kinds:
                self._report_commit(follower)

    def on_effects_missed(self) -> None:
        """Do nothing: the followers learn of the commits after a tick."""

    def tell_leader(self, kinds: int) -> None:
        """Send a hint if clients wait for kinds of effects that the leader has not heard of."""
        if kinds & ~self._told and (leader := self._other_leader()) != NOBODY:
            self._told |= kinds
            self._send_to(leader, _KINDS.pack(self._told))

    def _listen(self) -> None:
        self._effects.listen(self, reduce(or_, self._followers.values(), 0))
        self._report_all(list(self._with_readers))
