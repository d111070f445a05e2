"""A node's end of a link: its phase, what it has got from the proxy, and the next frame (`proxy/wire.py`).

    GREETED ──> RESUMING ──> (NAMING) ──> REPLAYING ──> ON_TRIAL ──> SERVING      each of them ──> ENDED
       ├──> SERVING, for a new connection
       └──> PROBE

The assertions name the rules of `proxy/__init__.py`.
"""

from collections import deque
from enum import IntEnum
from typing import Final

from respraft.proxy import wire
from respraft.replica.stamp import RESUME, WRITES, Stamp
from respraft.resp.replies import RESP2


class Phase(IntEnum):
    GREETED = 0  # The first frame tells whether this is a link or a probe.
    PROBE = 1
    RESUMING = 2  # The barrier, the login and the fence. The proxy sends no bytes yet.
    NAMING = 3  # The subscriptions come next.
    REPLAYING = 4  # The next commands have run on an earlier node.
    ON_TRIAL = 5  # Commands run. For all the proxy knows, its kept bytes have ended the last node.
    SERVING = 6
    ENDED = 7


_NEXT: Final = {
    Phase.GREETED: (Phase.PROBE, Phase.RESUMING, Phase.SERVING),
    Phase.RESUMING: (Phase.NAMING, Phase.REPLAYING),
    Phase.NAMING: (Phase.REPLAYING,),
    Phase.REPLAYING: (Phase.ON_TRIAL,),
    Phase.ON_TRIAL: (Phase.SERVING,),
}


class Frame:
    """One from the proxy."""

    __slots__ = ("acknowledged", "age_ms", "body", "kind", "seen")

    def __init__(self, kind: int, acknowledged: int, seen: int, age_ms: int, body: bytes) -> None:
        self.kind = kind
        self.acknowledged = acknowledged
        """So many frames of this link have reached the proxy."""
        self.seen = seen
        self.age_ms = age_ms
        self.body = body


class Link:
    def __init__(self, hello: wire.Hello) -> None:
        self.hello = hello
        self.phase = Phase.GREETED
        self.has_ended = self.runs_commands = False
        self.is_open = False
        """Frames flow. Only `enter` changes these four."""
        self.received: int = hello.kept_offset
        self.granted: int = hello.kept_offset if hello.resumes else wire.WINDOW_BYTES
        self.proxy_has_seen = 0
        self.owed_s = 0
        """For so many ticks the proxy has owed an acknowledgement that `Heartbeat.beat` wants."""
        self.is_detained = False
        self.placed = wire.Placed.NO
        self.in_doubt = False
        """A write of the present command may still run."""
        self.answered: int = hello.answered
        self.seen = 0
        """For the proxy. Raise it only while each executed write has its reply here."""
        self.output_bytes = 0
        self.flags = 0
        """For the next frame. With any, that frame is due."""
        self._kept_offset: int = hello.kept_offset
        self._kept_position: int = hello.kept_position
        self._boundaries: deque[tuple[int, int]] = deque()  # Offsets at which commands begin, with positions.
        self._parsed = self.received  # The last of these offsets.
        self._output: list[bytes] = []
        self._news: wire.News | None = None
        self._frames = 0
        self._acknowledged = 0
        self._awaited = 0  # The frame with the last checkpoint.

    def enter(self, phase: Phase) -> None:
        assert phase is Phase.ENDED or phase in _NEXT.get(self.phase, ()), f"{phase!r} follows {self.phase!r}"
        self.phase, self.has_ended = phase, phase is Phase.ENDED
        self.runs_commands = phase is Phase.ON_TRIAL or phase is Phase.SERVING
        self.is_open = self.runs_commands or phase is Phase.NAMING or phase is Phase.REPLAYING

    @property
    def is_acknowledged(self) -> bool:
        """Whether the proxy has the last checkpoint."""
        return self._acknowledged >= self._awaited

    @property
    def has_unanswered(self) -> bool:
        return self._kept_offset < self.received

    def acknowledge(self, frames: int, seen: int) -> None:
        self._acknowledged, self.proxy_has_seen = frames, min(seen, wire.NUMBER_MAX)
        self.owed_s = 0

    def stamp(self, user: bytes, protocol: int, kind: int) -> Stamp:
        """Return what the next writes carry. A blocked client may be tried until its socket has closed."""
        assert kind != WRITES or self.is_acknowledged, "rule 2: writes wait for the acknowledgement"
        assert kind != WRITES or not self.is_detained, "rule 7: writes wait for those of departed clients"
        assert kind != WRITES or not self.placed, "rule 7: later writes may have passed"
        is_in_turn = self.phase is Phase.RESUMING if kind == RESUME else self.runs_commands
        assert is_in_turn or self.has_ended, "rule 4: the fence precedes all writes of a link"
        hello = self.hello
        self.in_doubt |= kind != RESUME
        return Stamp(hello.connection + user, hello.epoch, self.answered, self.proxy_has_seen, protocol, kind)

    def renewal(self, user: bytes) -> Stamp:
        """Return a stamp that keeps the record as it is."""
        hello = self.hello
        return Stamp(hello.connection + user, hello.epoch, 0, self.proxy_has_seen, RESP2, RESUME)

    def add(self, data: bytes) -> None:
        """Add whole replies or messages."""
        self._output.append(data)
        self.output_bytes += len(data)
        self.flags |= wire.FRAME

    def news(self) -> wire.News:
        """Return the news of the next frame, to add something."""
        if self._news is None:
            self._news = wire.News()
            self.flags |= wire.FRAME
        return self._news

    def checkpoint(self, answered: int) -> None:
        """Let the next frame be one that later writes wait for."""
        assert answered >= self.answered, "an answered command stays answered"
        self.answered, self._awaited = answered, self._frames + 1
        self.flags |= wire.FRAME

    def release(self, unparsed: int, parsed: int, needed: int) -> None:
        """Let the proxy drop what no other node would need.

        Args:
            unparsed: So many of the received bytes follow the last whole command.
            parsed: The position after that command.
            needed: The position of the first command that it must keep.
        """
        offset, boundaries = self.received - unparsed, self._boundaries
        if offset > self._parsed:
            self._parsed = offset
            if boundaries and boundaries[-1][1] == parsed:  # Only empty lines have come.
                boundaries.pop()
            boundaries.append((offset, parsed))
        while boundaries and boundaries[0][1] <= needed:
            self._kept_offset, self._kept_position = boundaries.popleft()
            self.flags |= wire.FRAME

    def grant(self) -> None:
        """Let the proxy send more. That is worth a frame when it has used half of its window."""
        if self.flags or self.granted - self.received <= wire.WINDOW_BYTES // 2:
            self.granted = self.received + wire.WINDOW_BYTES
            self.flags |= wire.FRAME

    def take_frame(self) -> bytes:
        news = b"" if self._news is None else wire.encode(self._news)
        header: bytes = wire.TO_PROXY.pack(
            self.flags | wire.FRAME,
            self.output_bytes + len(news),
            len(news),
            self.answered,
            self._kept_offset,
            self._kept_position,
            self.granted,
            self.seen,
        )
        frame = b"".join([header, *self._output, news])
        self._output, self.output_bytes, self._news, self.flags = [], 0, None, 0
        self._frames += 1
        return frame
