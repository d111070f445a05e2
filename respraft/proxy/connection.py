"""One client of a proxy, and its links to one node after the other. The package docstring has the rules."""

import asyncio
import math
from typing import Any, Final, Protocol, cast

import msgspec

from respraft.proxy import wire
from respraft.proxy.host import Host, Limits
from respraft.proxy.kept import KeptBytes
from respraft.proxy.nodes import Nodes
from respraft.proxy.older_nodes import HARMLESS_BYTES_MAX, is_harmless
from respraft.proxy.order import BACKLOG_S, GIVEN_UP_S, ON_PURPOSE_S, Departure, Leave, Order
from respraft.proxy.probe import SILENCE_S, Health, Node
from respraft.proxy.pulse import BYTES_PER_S, PING_S, PING_S_MAX, Pulse
from respraft.proxy.stream import Stream
from respraft.proxy.wire import Cause

UNSENT_BYTES_MAX: Final = 1 << 20
"""A client is not read while more of its bytes wait for a node's grant."""

STUCK_BYTES_MAX: Final = 80 << 20
"""The same while its node takes none, and half of the proxy's buffers are free. Only a client that is read to
its end can be seen to give up."""

UNREAD_BYTES_MAX: Final = 4 << 20
"""A link is not read while its client has more unread replies. So the node's limits for output apply."""

SILENT_LINK_S: Final = 2.5 * wire.HEARTBEAT_S
"""A link that owes a frame for so long is replaced, even if it takes no PING or its connection is closed by
that."""

BUSY_S: Final = 5.0
"""A silent node may only be busy. A connection stays so long if it cannot be resumed, if its commands are
heavy, or if another node has fallen silent over them."""

HEAVY_BYTES: Final = 8 << 20
"""So many unanswered bytes can stall a node, and are slow to send again."""

CACHING_S: Final = 5.0
"""A client that tracks keys is closed after so long without a node. It may take silence for a held lock."""

LACKING_S: Final = 2.0
"""If the usable nodes lack messages of a subscriber, it waits so long for the others."""

DEATHS_MAX: Final = 2
"""After so many nodes have failed over the same command, it goes to no further node. It gets a last try when
one of them returns."""

_CAUSES: Final = {cause.value: cause for cause in Cause}


class Owner(Protocol):
    """The proxy."""

    id: bytes
    host: Host
    limits: Limits
    nodes: Nodes
    order: Order
    buffered_bytes: int
    unlinked: dict["Connection", None]
    """They call `link` at the next tick, or later if they are idle."""
    awaiting: dict["Connection", None]
    """They call `watch` at each quick tick."""
    caching: dict["Connection", None]
    """They track keys, and have got replies since `drop_cache`."""

    def awaits(self, connection: "Connection") -> None: ...

    def may_move_idle(self) -> bool: ...

    def may_ping(self) -> bool: ...

    def found_dead_link(self, node: Node) -> None: ...

    def links_to(self, node: Node) -> None: ...

    def admit(self, connection: "Connection") -> bool: ...

    def resumed(self) -> None: ...

    def weigh(self, change: int) -> None: ...

    def closed(self, cause: Cause) -> None: ...

    def forget(self, connection: "Connection") -> None: ...


class Connection(asyncio.Protocol):
    def __init__(self, proxy: Owner) -> None:
        self.id: Final = proxy.host.random_id()
        self.cause: Cause | None = None
        """Why it is closed. The client may still be reading its last replies."""
        self.held_bytes = 0
        self._proxy = proxy
        self._now_s = proxy.host.now_s
        self._client: asyncio.Transport | None = None
        self._kept = KeptBytes()
        self._ever_sent = 0  # Some node may have the bytes up to this offset.
        self._reads_client = True
        self._read_again_s = 0.0
        self._has_ended = False  # No more bytes come.
        self._end_kind = wire.END
        self._unread = 0  # Bytes of replies, as of the last look.

        # The order among connections.
        self._order = proxy.order
        self._mark = 0  # `Order.mark` of its last bytes, while that may hold them.
        self._exposed = 0  # Some node may have had the bytes up to this offset without a hold.
        self._leave: Leave | None = None
        self._departure: Departure | None = None  # It holds others.
        self._backlog_s = math.inf  # `Order.backlog_s` when the client left.

        # The last checkpoint.
        self._history = 0
        self._is_open = False
        self._answered = 0
        self._answered_s = 0.0
        self._kept_position = 0
        self._seen = 0
        self._state = b""
        self._names: dict[wire.Name, None] = {}
        self._cursor: wire.Cursor | None = None
        self._is_fragile = False
        self._caches = False

        # Since the last progress.
        self._stalled_s: float | None = None
        self._awaited_s = 0.0  # Since when the next reply is awaited from the present link.
        self._dwells = False  # It will not come soon.
        self._dead_links = 0
        self._nodeless_s = math.inf  # Since when. Replies that need no leader are no progress here.
        self._avoided: set[Node] = set()
        self._lacking: dict[Node, float] = {}  # They lack messages for this subscriber, since this time.
        self._carried: set[tuple[Node, int]] = set()  # They have got unanswered bytes, with their `failures`.

        # The present link.
        self.node: Node | None = None
        self._stream: Stream | None = None
        self._epoch = self._worked = 0
        self._node_failures = 0
        self._resumes = False
        self._is_served = False  # It has made progress.
        self._frames = 0
        self._granted = -1  # -1: it takes nothing yet.
        self._pulse: Pulse | None = None
        self._heard_s = 0.0  # Of its last bytes, or since when it owes a frame.
        self._reads_link = True
        self._has_sent_end = False
        self._granted_s = 0.0  # When the grant has last risen.
        self._held_mark = 0  # The node holds its writes for this mark.
        self._is_logged_in = False
        self._fences: dict[Departure, bytes] = {}  # Those that it carries.

    @property
    def waits(self) -> bool:
        """Whether the client expects something."""
        return self._kept.start < self._kept.end or bool(self._names) or self._is_fragile or self._caches

    def is_moving(self, now_s: float) -> bool:
        """Tell whether the client waits for a link that has just begun to resume."""
        return self.waits and self._resumes and not self._is_served and now_s - self._awaited_s < SILENCE_S

    # -- The client ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._client = client = cast(asyncio.Transport, transport)
        if self._proxy.admit(self):
            self.link()
        else:
            self.cause = Cause.REFUSED
            client.write(b"-ERR max number of clients reached\r\n")
            client.close()

    def data_received(self, data: bytes) -> None:
        if self._has_ended or self.cause is not None:
            return
        now_s, kept, must_link = self._now_s(), self._kept, False
        if kept.start == kept.end:
            self._heard_s = now_s
            self._refresh_seen()
            must_link = (self.node is None or self.node in self._proxy.nodes.failed) and not self.waits
        if kept.start == kept.end or self._dwells:
            self._await(now_s)
        kept.add(data, now_s)
        self._mark = self._order.mark
        if must_link:
            self._unlink()
            self.link()
        self._send(now_s)
        self._regulate()

    def eof_received(self) -> bool:
        self._client_left()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._client, self._unread = None, 0
        self._regulate()
        self._client_left()
        if self.cause is not None:
            self._proxy.forget(self)

    def resume_writing(self) -> None:
        self._unread = 0 if self._client is None else self._client.get_write_buffer_size()
        self._regulate()

    def finish(self, kind: int = wire.DRAIN) -> None:
        """Take no more commands, and close when those that have arrived are answered, or block."""
        self._has_ended, self._end_kind = True, kind
        if self._kept.start == self._kept.end:
            self.close(Cause.CLIENT)
        else:
            self._send(self._now_s())

    def close(self, cause: Cause, error: str = "") -> None:
        """End the connection after the replies so far. `error` is the reply if no command can have run."""
        if self.cause is not None:
            return
        self.cause = cause
        self._unlink()
        self._proxy.unlinked.pop(self, None)
        self._proxy.caching.pop(self, None)
        self._order.held.pop(self, None)
        self._proxy.closed(cause)
        self._fence_or_settle()
        if self._client is not None:
            if error and not self._ever_sent:
                self._client.write(f"-{' '.join(error.split())}\r\n".encode())
            self._client.close()
        self._kept, self._names = KeptBytes(), {}
        if self._client is None:
            self._regulate()
            self._proxy.forget(self)

    def abort(self, cause: Cause) -> None:
        """End the connection, and drop its unread replies."""
        self.close(cause)
        client, self._client = self._client, None
        if client is not None:
            client.abort()
        self._regulate()

    def _regulate(self) -> None:
        """Decide which of both sockets are read, and count the memory."""
        client, kept, stream = self._client, self._kept, self._stream
        held = kept.memory_bytes + (0 if client is None else self._unread)
        if self.cause is None:
            has_room = kept.end - kept.sent <= UNSENT_BYTES_MAX
            reads_client = has_room or self._reads_ahead()
            if reads_client != self._reads_client and client is not None and self._leave is None:
                self._reads_client, self._read_again_s = reads_client, self._now_s()
                _set_reading(client, reads_client)
            if stream is not None and stream.transport is not None:
                held += stream.reader.held
                # Some drivers read no reply until they have sent their whole pipeline.
                reads_link = self._unread <= UNREAD_BYTES_MAX or not has_room
                if reads_link != self._reads_link:
                    self._reads_link, self._heard_s = reads_link, self._now_s()
                    _set_reading(stream.transport, reads_link)
                    if self._pulse is not None:
                        self._pulse.heard(self._heard_s)
                        self._await(self._heard_s)
        change, self.held_bytes = held - self.held_bytes, held
        if change:
            self._proxy.weigh(change)

    def _reads_ahead(self) -> bool:
        proxy, kept = self._proxy, self._kept
        is_stuck = min(self._now_s() - self._granted_s, self._stuck_s(self._now_s())) >= PING_S
        has_room = (
            kept.end - kept.sent <= STUCK_BYTES_MAX
            and 2 * proxy.buffered_bytes < proxy.limits.buffer_bytes_max
        )
        return is_stuck and has_room and not self._dwells

    # -- The order among connections (`order.py`) ----------------------------------------------------

    def _client_left(self) -> None:
        """The client has closed its side, or reset the connection."""
        now_s, kept = self._now_s(), self._kept
        if kept.start < kept.end:
            if self._leave is None:
                self._leave, self._backlog_s = self._judge_leave(now_s), self._order.backlog_s
            self._proxy.awaits(self)
            self._follow_departure(now_s)
        self.finish(wire.END)

    def _judge_leave(self, now_s: float) -> Leave:
        last_s = max(self._kept.arrivals_s()[1], self._read_again_s)
        if now_s - last_s < ON_PURPOSE_S:
            return Leave.ON_PURPOSE
        return Leave.UNCLEAR if now_s - max(last_s, self._answered_s) < GIVEN_UP_S else Leave.GIVEN_UP

    def _stuck_s(self, now_s: float) -> float:
        """Return for how long the next command has been waiting."""
        return now_s - max(self._kept.arrivals_s()[0], self._answered_s)

    def _follow_departure(self, now_s: float) -> None:
        """Decide whether the unanswered commands of a client that has left go on, and hold others."""
        node, order, is_stuck = self.node, self._order, self._stuck_s(now_s) >= GIVEN_UP_S
        has_node = self._granted >= 0 and node is not None and node.status is not None and node.status.leader
        has_given_up = self._leave is Leave.GIVEN_UP
        dwells = not self._mark and (self._dwells or self._seems_to_dwell(now_s))
        if not self._reads_link:  # It has only closed its side, or its replies would soon meet a reset.
            if is_stuck:
                self._leave = Leave.UNCLEAR if has_given_up else self._leave
                self._settle()
        elif self._leave is Leave.ON_PURPOSE and (dwells or not (is_stuck or self._departure)):
            self._settle()
        elif has_given_up and is_stuck and (not has_node or (self._mark and self._is_in_backlog)):
            self.close(Cause.CLIENT)
        elif self._departure is None:
            self._departure = order.depart()
            self._departure.is_firm = has_given_up
            self._await(now_s)  # END ends most dwelling.
        elif is_stuck and dwells and order.held:
            self.close(Cause.CLIENT)

    def _seems_to_dwell(self, now_s: float) -> bool:
        """Without PING, a dead link cannot be told from a slow command."""
        node, patience_s = self.node, PING_S if self._leave is Leave.GIVEN_UP else 2 * SILENCE_S
        if node is None or node.is_upgraded or node.health != Health.GOOD:
            return False
        return now_s - max(self._awaited_s, node.health_since_s) >= patience_s

    @property
    def _is_in_backlog(self) -> bool:
        return self._order.backlog_s - self._backlog_s >= BACKLOG_S

    def _settle(self) -> None:
        departure, self._departure = self._departure, None
        if departure is not None:
            self._order.settle([departure])

    def _fence_or_settle(self) -> None:
        """The connection has ended."""
        if self._exposed <= self._kept.start:
            self._settle()
            return
        epoch = self._epoch + 1
        hello = msgspec.structs.replace(self._hello(), epoch=epoch, worked=epoch, resumes=True, cursor=None)
        self._order.fence(self._departure or self._order.depart(), hello, self._seen)

    def _is_held(self, mark: int) -> bool:
        return self._order.holds(mark, only_firm=self._leave is not Leave.GIVEN_UP and self._is_in_backlog)

    def _may_send(self) -> bool:
        """Let the node hold the writes of marked bytes. Tell whether the bytes may leave."""
        kept = self._kept
        if self._held_mark and not self._is_held(self._held_mark):
            self._held_mark, self._exposed = 0, max(self._exposed, kept.sent)
            self._write(self._frame(wire.RELEASE, b""))
        if not self._is_held(self._mark):
            self._mark = 0
            self._order.held.pop(self, None)
            self._await(self._now_s())
            return True
        self._order.held[self] = None
        if self.node is None or kept.sent >= min(kept.end, self._granted):
            return True
        if not self.node.version and not self._held_mark:
            is_short = kept.start == kept.sent and kept.end - kept.sent <= HARMLESS_BYTES_MAX
            return is_short and is_harmless(kept.unsent())
        if not self._held_mark:
            self._write(self._frame(wire.HOLD, b""))
        elif self._held_mark != self._mark and kept.start < kept.sent:
            return False  # Otherwise each new departure would hold its earlier writes too.
        self._held_mark = self._mark
        return True

    def release(self) -> None:
        """See `order.Held`."""
        self._send(self._now_s())

    def carry(self) -> None:
        """See `order.Held`."""
        status = None if self.node is None else self.node.status
        is_free = self._is_logged_in and self._reads_link and not self._fences
        if is_free and (self._held_mark or (status is not None and status.leader)):
            self._fences = self._order.take_fences()
            if self._fences:
                self._write(self._frame(wire.FENCE, wire.encode(list(self._fences.values()))))

    # -- The link ------------------------------------------------------------------------------------

    def _hello(self) -> wire.Hello:
        kept = self._kept
        return wire.Hello(
            proxy=self._proxy.id,
            connection=self.id,
            epoch=self._epoch,
            history=self._history,
            is_open=self._is_open,
            resumes=self._resumes,
            in_doubt=self._ever_sent > kept.start,
            answered=self._answered,
            kept_offset=kept.start,
            kept_position=self._kept_position,
            state=self._state,
            cursor=self._cursor if self._names else None,
            worked=self._worked,
            sent=self._ever_sent,
            version=wire.VERSION,
        )

    def on_open(self, transport: asyncio.Transport) -> None:
        assert self._pulse is not None, "it has a link"
        self._heard_s = self._now_s()
        self._pulse.opened(self._heard_s)
        transport.write(wire.GREETING + self._frame(wire.HELLO, wire.encode(self._hello())))
        if not self._resumes:
            self._granted = wire.WINDOW_BYTES
            self._send(self._now_s())
        self._regulate()

    def on_frames(self, frames: list[tuple[Any, bytes]]) -> None:
        assert self._pulse is not None, "it has a link"
        self._heard_s = now_s = self._now_s()
        self._pulse.heard(now_s)
        all_flags = 0
        for (flags, size, news_size, answered, offset, position, granted, seen), body in frames:
            if flags & wire.PONG:  # Bytes that it has not got yet may end the dwelling.
                self._dwells = flags & wire.DWELLS != 0 and offset == self._kept.sent
                continue
            news = wire.decode_news(body[size - news_size :]) if news_size else None
            if size > news_size and self._client is not None:
                self._client.write(body[: size - news_size] if news_size else body)
                self._unread = self._client.get_write_buffer_size()
            if flags & (wire.CACHES | wire.FRAGILE) or self._caches:
                self._note_caching(flags, has_output=size > news_size)
            if answered > self._answered:
                self._answered, self._answered_s = answered, now_s
                self._await(now_s)
                self._note_progress()
            elif flags & wire.SERVED:
                self._note_progress()
            self._kept.drop(offset)
            if granted > self._granted:
                self._granted_s = now_s
            self._kept_position, self._granted, self._seen = position, granted, max(seen, self._seen)
            self._is_fragile = flags & wire.FRAGILE != 0
            self._is_logged_in = flags & wire.LOGGED_IN != 0
            all_flags |= flags
            if news is not None:
                self._take_news(news)
                if news.cause:
                    self._ended_by_node(news)
                    self._regulate()
                    return
            self._frames += 1
        if self._has_ended and self._kept.start == self._kept.end:
            self.close(Cause.CLIENT)
        elif self._carried and len(died := self._died()) >= DEATHS_MAX and self.node not in died:
            self._move(avoids=False)  # The link has begun before the probe has noticed the last death.
        elif all_flags & wire.WANTS_ACK:
            self._write(self._frame(wire.DATA, b""))
        if self._order.due:
            self.carry()
        self._send(now_s)
        self._regulate()

    def on_lost(self, reason: str) -> None:
        if reason.startswith("-") and not self._worked:  # The node has not taken the link of a new client.
            if not self._resumes:  # Otherwise an earlier link has ended without a word, and is in doubt.
                self._ever_sent = self._exposed = 0
            if self.node in self._avoided:
                self.close(Cause.REFUSED, reason[1:])
                return
        # After a link that has worked, its node is asked first. It may have closed it on purpose.
        self._move(avoids=not self._frames)

    def _note_caching(self, flags: int, *, has_output: bool) -> None:
        # A node of 0.6.0 tells only that it cannot be resumed, and that may last beyond the next reply.
        is_unknown = self.node is not None and not self.node.version and (has_output or self._caches)
        self._caches = flags & (wire.CACHES | wire.FRAGILE if is_unknown else wire.CACHES) != 0
        if self._caches and has_output:
            self._proxy.caching[self] = None

    def drop_cache(self) -> None:
        """Tell a client that tracks keys that any of them may have changed."""
        if self in self._proxy.caching and not self._is_fragile:
            del self._proxy.caching[self]
            if self._caches and self._client is not None:
                self._client.write(wire.DROP_CACHE)

    def _take_news(self, news: wire.News) -> None:
        if news.state is not None:
            self._state = news.state
        for name, has_begun in news.names:
            if has_begun:
                self._names[name] = None
            else:
                self._names.pop(name, None)
        self._cursor = news.cursor or self._cursor
        if news.node and not news.cause:
            self._established(news.node)
        if news.has_fenced is not None:
            fences, self._fences = self._fences, {}
            if news.has_fenced:
                self._order.fenced(fences)

    def _established(self, node_id: int) -> None:
        node, self._worked, self._nodeless_s = self.node, self._epoch, math.inf
        if node is not None and node.status is not None and node.status.node != node_id:
            node.is_balancer = True
        if self._resumes:
            self._proxy.resumed()
            if self._names:
                self._write(self._frame(wire.NAMES, wire.encode(list(self._names))))
        if not self.waits:
            self._note_progress()

    def _ended_by_node(self, news: wire.News) -> None:
        cause, is_final = _CAUSES.get(news.cause, Cause.NODE), news.is_final
        if not news.in_doubt and is_final and (self._frames or not self._resumes):
            self._exposed = 0
        if cause is Cause.MESSAGES and self.node is not None:
            waited_s = self._now_s() - self._lacking.setdefault(self.node, self._now_s())
            is_final |= waited_s >= LACKING_S or all(node in self._lacking for node in self._proxy.nodes)
        if is_final:
            self.close(Cause.CLIENT if cause is Cause.NODE and self._has_ended else cause)
        else:
            self._kept.rewind()  # Its node has survived these bytes.
            self._move(avoids=True)

    def _await(self, now_s: float) -> None:
        """Begin the wait for the next reply."""
        self._awaited_s, self._dwells = now_s, False
        self._proxy.awaits(self)

    def _note_progress(self) -> None:
        self._stalled_s = None
        if not self._is_served:
            self._is_served, self._dead_links = True, 0
            self._avoided.clear()
            self._lacking.clear()
            self._carried.clear()

    def _refresh_seen(self) -> None:
        """Take a newer revision from the probe."""
        assert self._ever_sent <= self._kept.start, "rule 5: the revision precedes each write in doubt"
        status = None if self.node is None else self.node.last_status
        if status is not None and status.history == self._history and status.revision > self._seen:
            self._seen = status.revision

    def _send(self, now_s: float) -> None:
        """Send what the node has granted."""
        kept = self._kept
        if self.cause is not None or (self._mark and not self._may_send()):
            return
        while kept.sent < kept.end and kept.sent < self._granted:
            data, arrived_s = kept.take(self._granted)
            self._ever_sent = max(self._ever_sent, kept.sent)
            if not self._held_mark:
                self._exposed = max(self._exposed, kept.sent)
            age_ms = int((now_s - max(arrived_s, self._answered_s)) * 1000)
            self._write(self._frame(wire.LAST_DATA if self._has_ended else wire.DATA, data, age_ms))
        if self._has_ended and kept.sent == kept.end and self._granted >= 0 and not self._has_sent_end:
            self._has_sent_end = True
            self._write(self._frame(self._end_kind, b""))

    def _frame(self, kind: int, body: bytes, age_ms: int = 0) -> bytes:
        return wire.TO_NODE.pack(kind, len(body), self._frames, self._seen, age_ms) + body

    def _write(self, data: bytes) -> None:
        if self._stream is not None and self._stream.transport is not None:
            self._stream.transport.write(data)

    # -- From node to node ---------------------------------------------------------------------------

    def link(self) -> None:
        """Begin the next link, or wait for a node."""
        assert self.node is None and self.cause is None, "rule 1: an open connection has one link at a time"
        assert not self._is_fragile, "rule 6: what cannot be continued is closed"
        proxy, nodes = self._proxy, self._proxy.nodes
        proxy.unlinked[self] = None
        died = self._died()
        node = nodes.pick(self._avoided)
        if len(died) >= DEATHS_MAX:
            node = next((each for each in nodes if each in died and each.is_usable), None)
        if len(died) > DEATHS_MAX:
            self.close(Cause.FATAL)
        elif self._ever_sent and self._history != nodes.history:
            self.close(Cause.HISTORY)
        elif nodes.refusal and self._kept.end:
            self.close(Cause.REFUSED, f"ERR {nodes.refusal}")
        elif not self._times_out() and node is not None and node.status is not None:
            del proxy.unlinked[self]
            if not self._ever_sent:
                self._history, self._is_open = node.status.history, node.status.is_open
                self._seen, self._state = 0, b""
            self.node, self._node_failures, self._heard_s = node, node.failures, self._now_s()
            if self._ever_sent == self._kept.start:
                self._refresh_seen()
            self._resumes, self._is_served = self._ever_sent > 0, False
            node.links += 1
            proxy.links_to(node)
            self._epoch += 1
            self._stream, self._pulse = Stream(self), Pulse(node, self._heard_s)
            self._await(self._heard_s)
            proxy.host.connect(node.address, self._stream)

    def watch(self, now_s: float, read_s: float) -> float:
        """Try a silent link, and replace a dead one. Return for how long the node has kept it waiting.

        What has arrived until `read_s` has been read.
        """
        if self._leave is not None and self._kept.start < self._kept.end:
            self._follow_departure(now_s)
        if not self._reads_client:
            self._regulate()
        node, pulse, kept = self.node, self._pulse, self._kept
        expects = (kept.start < kept.end and not self._dwells) or (self.waits and not self._frames)
        owed_s = math.inf if pulse is None else pulse.owed_s
        if self.cause is not None or not self._reads_link or not (expects or owed_s < math.inf):
            if self._departure is None or self.cause is not None:
                self._proxy.awaiting.pop(self, None)
            return 0.0
        waited_s = now_s - (self._awaited_s if expects else owed_s)
        if node is None or pulse is None or waited_s < PING_S:
            return waited_s
        if owed_s == math.inf:
            pause_s = min(max(PING_S + node.distance_s, waited_s / 4), PING_S_MAX)
            if now_s - max(pulse.heard_s, self._awaited_s) >= pause_s and self._proxy.may_ping():
                self._ping(now_s)
        elif (self._leave is not None or self._caches or not self._is_fragile) and pulse.is_dead(
            read_s, self._patience_s(node)
        ):
            self._dead_links += 1
            if not pulse.has_heard:
                node.unopened_s = now_s
            self._proxy.found_dead_link(node)
            self._move(avoids=not pulse.has_heard)
        return waited_s

    def _patience_s(self, node: Node) -> float:
        """Return how long the link may be silent. Links that die in a row are probably only slow."""
        ahead_s = min(self._kept.sent - self._kept.start, wire.WINDOW_BYTES) / BYTES_PER_S
        return (node.patience_s + node.distance_s + ahead_s) * (1 + self._dead_links)

    def _ping(self, now_s: float) -> None:
        node, pulse = self.node, self._pulse
        if node is not None and pulse is not None and node.is_upgraded and pulse.owed_s == math.inf:
            pulse.owed_s = now_s
            self._write(self._frame(wire.PING, b""))
            self._proxy.awaits(self)

    def review(self, now_s: float, heard_s: float) -> bool:
        """Leave a failed or far node, and try a link that is silent since `heard_s`. Return `waits`."""
        node, proxy, waits = self.node, self._proxy, self.waits
        if self._unread:
            self.resume_writing()
        if node is None or self.cause is not None:
            return waits
        if self._order.due:
            self.carry()
        if self._caches and (node in proxy.nodes.failed or not node.is_usable):
            self.drop_cache()
        is_open = self._stream is not None and self._stream.transport is not None
        is_owed = is_open and self._reads_link and (waits or not self._frames)
        if is_owed and self._heard_s < heard_s:
            self._ping(now_s)
        if self._history != proxy.nodes.history and self._ever_sent:
            self.close(Cause.HISTORY)
        elif not waits and (node in proxy.nodes.failed or (node in proxy.nodes.far and self._frames)):
            if proxy.may_move_idle():
                self._unlink()
                self.link()
        elif node in proxy.nodes.failed and not self._bears_with(node, now_s):
            self._move(avoids=False)
        elif is_owed and now_s - self._heard_s >= SILENT_LINK_S and node.status is not None:
            self._move(avoids=True)
        elif node in proxy.nodes.far and self._frames and self._caches:
            self._move(avoids=False)
        elif self._reads_link and (node.health in (Health.AILING, Health.USELESS) or not self._frames):
            self._times_out()
        else:
            self._nodeless_s = math.inf
            if self._is_served:
                self._stalled_s = None
        return waits

    def _bears_with(self, node: Node, now_s: float) -> bool:
        """Tell whether to stay with a node that others leave."""
        is_recent, status = now_s - node.health_since_s < BUSY_S, node.status
        if self._leave is Leave.GIVEN_UP or (self._caches and self._is_fragile):
            return False
        if self._is_fragile or self._kept.sent - self._kept.start >= HEAVY_BYTES:
            return node.is_usable or is_recent
        has_moved = is_recent and any(each is not node for each, _ in self._carried)
        if status is not None and not node.is_overdue:
            return has_moved and status.waits_for_disk  # All disks may be slow.
        if not self._frames or self._pulse is None:
            return False
        # A large value may fill the network, so that the probe waits.
        return has_moved or now_s - self._pulse.heard_s < node.patience_s

    def _died(self) -> list[Node]:
        """Return the nodes that have failed while they had the next command, once for each time."""
        return [node for node, failures in self._carried if node.failures > failures]

    def _move(self, *, avoids: bool) -> None:
        """Give up the link. A node that has failed it before is tried again only at the next tick."""
        node = self.node
        assert node is not None, "it has a link"
        if self._kept.sent > self._kept.start:
            self._carried.add((node, self._node_failures))
        self._unlink()
        self.drop_cache()
        if self._leave is Leave.GIVEN_UP or (self._has_ended and self._kept.start == self._kept.end):
            self.close(Cause.CLIENT)
        elif self._is_fragile:
            self.close(Cause.FRAGILE)
        elif avoids and node in self._avoided:
            self._avoided = {node}
            self._proxy.unlinked[self] = None
        else:
            if avoids:
                self._avoided.add(node)
            self._proxy.unlinked[self] = None
            if self.waits or not self._worked:
                self.link()

    def _unlink(self) -> None:
        if self._stream is not None and self.node is not None:
            self._stream.close()
            self.node.links -= 1
        self.node = self._stream = self._pulse = None
        self._frames, self._granted, self._reads_link, self._has_sent_end = 0, -1, True, False
        self._held_mark, self._is_logged_in, self._fences, self._dwells = 0, False, {}, False
        self._kept.rewind()

    def _times_out(self) -> bool:
        """Count the time for which the client has waited for a working node, and close it at the limit."""
        self._nodeless_s = min(self._nodeless_s, self._now_s()) if self._caches else math.inf
        if not self.waits:
            self._stalled_s = None
        elif self._now_s() - self._nodeless_s >= CACHING_S:
            self.close(Cause.TIMEOUT)
        elif self._stalled_s is None:
            self._stalled_s = self._now_s()
        elif self._now_s() - self._stalled_s >= self._proxy.limits.timeout_s:
            is_held_back = self._proxy.nodes.current is not None and len(self._died()) >= DEATHS_MAX
            cause = Cause.FATAL if is_held_back else Cause.TIMEOUT
            self.close(cause, f"CLUSTERDOWN {self._proxy.nodes.problems()}")
        return self.cause is not None


def _set_reading(transport: asyncio.Transport, reads: bool) -> None:
    if reads:
        transport.resume_reading()
    else:
        transport.pause_reading()
