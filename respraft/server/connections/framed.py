"""Takes the frames from a proxy (`proxy/wire.py`). `_RECEIVERS` has those that each phase of a link expects.

The first frame tells whether the socket is a probe, which only asks for the node's status, or the link of a
client. `proxied.py` runs that client's commands.
"""

import asyncio
from collections.abc import Callable
from typing import Final, TypeAlias

import msgspec

from respraft.compat import OLDEST_LIVE_RELEASE
from respraft.proxy import wire
from respraft.proxy.frames import FrameReader
from respraft.proxy.wire import Cause
from respraft.resp.requests import RequestLimits
from respraft.server.connections.connection import GIVEN_UP_MS
from respraft.server.connections.ending import Event
from respraft.server.connections.fences import Fences
from respraft.server.connections.interface import Owner, Registry
from respraft.server.connections.link import Frame, Link, Phase
from respraft.server.connections.proxied import FRAME_BYTES_MAX, LINGER_S, ProxiedConnection
from respraft.server.connections.resumption import Resumption
from respraft.server.pubsub.subscriptions import NAMES_BYTES_MAX

_OLD_PROXY: Final = (
    f"the proxy runs a release before {OLDEST_LIVE_RELEASE}. Upgrade it to the release of the nodes"
)


class FramedConnection(ProxiedConnection):
    def __init__(self, server: Owner, registry: Registry, client_id: int, limits: RequestLimits) -> None:
        super().__init__(server, registry, client_id, limits)
        self._reader = FrameReader(wire.TO_NODE)
        self._fences: Fences | None = None

    # -- asyncio.Protocol ----------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        self._depth += 1
        try:
            for fields, body in self._reader.feed(data):
                frame = Frame(fields[0], fields[2], fields[3], fields[4], body)
                receiver = _RECEIVERS[self._link.phase].get(frame.kind)
                if receiver is not None:
                    receiver(self, frame)
                elif not self._link.has_ended:
                    self._refuse_frame()
        except msgspec.DecodeError:
            self._refuse_frame()
        finally:
            self._depth -= 1
        needed = self._reader.needed
        if needed > FRAME_BYTES_MAX and not (self._takes_large_frames() and needed <= 3 * NAMES_BYTES_MAX):
            self._refuse_frame()
        self._flush()

    def _takes_large_frames(self) -> bool:
        return (
            self._link.is_open and not self._never_logged_in and self._reader.kind in (wire.NAMES, wire.FENCE)
        )

    def eof_received(self) -> bool:
        """The proxy has left this link."""
        self._link.enter(Phase.ENDED)
        self.abort()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        server = self._server
        self._link.enter(Phase.ENDED)
        if self._link.in_doubt:  # The proxy resends them, or the driver does.
            self._upstream.withdraw(self)
        self._proxies.remove(self, self._link.hello)
        server.accounts.forget(self)
        server.subscriptions.journals.pop(self, None)
        super().connection_lost(exc)
        server.blocked.proxied.pop(self, None)

    # -- A probe -------------------------------------------------------------------------------------

    def _on_probe(self, frame: Frame) -> None:
        if self._link.phase is Phase.GREETED:
            self._link.enter(Phase.PROBE)
        self.name, self.last_active_ms = b"respraft-proxy", self._upstream.now_ms
        self._proxies.add(self, frame.body[:16], is_probe=True)
        self._send_status(wire.SERVED)

    def tell_status(self) -> None:
        self._send_status(0)

    def _send_status(self, flags: int) -> None:
        proxies, is_open = self._proxies, self._registry.is_open_to(self)
        body = wire.encode(
            proxies.status(proxies.probes[self], is_open=is_open, at_sentinel=self.at_sentinel)
        )
        if proxies.trusts(proxies.probes[self]):  # So a full node keeps it.
            self._registry.authenticated(self)
        if self._behind:
            self.abort()
        elif self._transport is not None and not self.ending.is_closing:
            self._transport.write(wire.TO_PROXY.pack(wire.FRAME | flags, len(body), 0, 0, 0, 0, 0, 0) + body)

    # -- The beginning of a link ---------------------------------------------------------------------

    def _on_hello(self, frame: Frame) -> None:
        hello = wire.decode_hello(frame.body)
        if hello.version < wire.VERSION_MIN:
            self._refuse_old_proxy()
        else:
            self._begin(hello, frame.seen)

    def _begin(self, hello: wire.Hello, seen: int) -> None:
        server, proxies = self._server, self._proxies
        self._link, self._first_position = Link(hello), hello.kept_position
        self._link.acknowledge(0, seen)
        self._continuity, self._parking, self._heartbeat = self._parts_of(self._link)
        proxies.add(self, hello.proxy, is_probe=False)
        self.renew_check()
        server.accounts.add_proxied(self)
        server.subscriptions.journals[self] = self._continuity.names
        server.blocked.proxied[self] = self
        if proxies.has_closed(hello):
            self._end_link(Cause.NODE, True)
        elif hello.history != proxies.history or not proxies.takes_links or self.at_sentinel:
            self._end_link(Cause.REFUSED, False)
        elif hello.resumes:
            self._resumption = Resumption(
                server,
                self,
                hello,
                self._continuity.state,
                stamp=self.stamp,
                ready=self._open,
                end=self._end_link,
            )
            self._link.enter(Phase.RESUMING)
            self._resumption.begin()
        else:
            self._open()

    def _refuse_old_proxy(self) -> None:
        """Answer with an error in place of a frame. Each proxy passes that on to a new client."""
        self._warn(f"is refused: {_OLD_PROXY}")
        self._link.enter(Phase.ENDED)
        self.ending.take(Event.CLOSE)
        if self._transport is not None:
            self._transport.write(f"-ERR {_OLD_PROXY}\r\n".encode())
            asyncio.get_running_loop().call_later(LINGER_S, self._transport.close)

    def _open(self) -> None:
        """Let the proxy send."""
        if self._link.has_ended:
            return
        link, is_last = self._link, self._resumption is not None and self._resumption.is_last
        if link.phase is Phase.GREETED:
            link.enter(Phase.SERVING)
        else:
            has_names = link.hello.cursor is not None and (self.authenticated or is_last)
            link.enter(Phase.NAMING if has_names else Phase.REPLAYING)
        link.news().node, link.news().process = self._proxies.node_id(), self._proxies.process
        self._proxies.supersede(self, link.hello)
        if is_last:
            self.lift_limits()
            self._flush()  # This frame tells that the connection is fenced.
        else:
            self._continuity.note_login(self.authenticated)
        if self.authenticated:
            self._proxies.trust(link.hello.proxy)
        self._catch_up()
        self._flush()

    # -- The further frames of a link ----------------------------------------------------------------

    def _on_ping(self, _frame: Frame) -> None:
        self._pong()

    def _on_names(self, frame: Frame) -> None:
        assert self._resumption is not None, "it lasts until the replay ends"
        self._link.enter(Phase.REPLAYING)
        self._resumption.subscribe(wire.decode_names(frame.body))
        self._continuity.names.clear()
        self._continuity.subscribes = True
        self._catch_up()

    def _on_data(self, frame: Frame) -> None:
        link, size, is_last = self._link, len(frame.body), frame.kind == wire.LAST_DATA
        if link.received + size > link.granted:
            self._refuse_frame()
            return
        if is_last:
            self._parking.note_departure(self, frame.kind)
        self._acknowledged(frame)
        if not size:
            return
        if size >= wire.DATA_BYTES_MAX:  # A PING may be far behind.
            self._pong()
        link.received += size
        self._age_ms = frame.age_ms
        if is_last and frame.age_ms >= GIVEN_UP_MS:
            self.ending.take(Event.GIVE_UP)
        elif self.ending.has_given_up:
            self.ending.take(Event.SEND_MORE)
        super().data_received(frame.body)

    def _on_detention(self, frame: Frame) -> None:
        self._parking.detain(frame.kind == wire.DETAIN)
        self._acknowledged(frame)

    def _on_departure(self, frame: Frame) -> None:
        self._parking.note_departure(self, frame.kind)
        self._acknowledged(frame)

    def _on_end(self, frame: Frame) -> None:
        self._on_departure(frame)
        if self._link.is_detained and self._upstream.now_ms - self.last_active_ms >= GIVEN_UP_MS:
            self.ending.take(Event.GIVE_UP)
        if not super().eof_received():
            self._end_link(Cause.CLIENT, True)

    def _on_drain(self, frame: Frame) -> None:
        self._on_departure(frame)
        self.finish()

    def _on_follow(self, frame: Frame) -> None:
        if self.follow():
            self._proxies.release_in_turn(wire.decode_ids(frame.body))

    def _on_fence(self, frame: Frame) -> None:
        keys = wire.decode_fences(frame.body)
        if self._fences is not None:
            self._refuse_frame()
        elif self.has_login:
            self._fences = Fences(self._server, keys, self._tell_fenced)
            self._fences.submit()
        else:
            self._tell_fenced(False)

    def _acknowledged(self, frame: Frame) -> None:
        """Note what the proxy has got, and begin the step that has waited for this frame."""
        self._link.acknowledge(frame.acknowledged, frame.seen)
        if self._parking.step is not None:
            self._unpark()

    def follow(self) -> bool:
        """End the detention, because all in front are placed. Tell whether this link is placed, too."""
        link = self._link
        link.is_detained = False
        if link.is_open:
            self._unpark()
        self._parking.tell_place(self._pending)
        self._flush_soon()
        return link.placed != wire.Placed.NO and self._parking.step is None

    def _tell_fenced(self, has_fenced: bool) -> None:
        self._fences, self._link.news().has_fenced = None, has_fenced
        self._flush_soon()

    def _pong(self) -> None:
        if self._transport is not None and not self._behind:  # Otherwise other frames are on their way.
            is_parked = self._parking.step is not None
            pong = self._heartbeat.pong(self, self._pending, may_block=self._may_wait, is_parked=is_parked)
            self._transport.write(pong)


_Receivers: TypeAlias = dict[int, Callable[[FramedConnection, Frame], None]]

_WHILE_OPEN: Final[_Receivers] = {
    wire.DATA: FramedConnection._on_data,
    wire.LAST_DATA: FramedConnection._on_data,
    wire.END: FramedConnection._on_end,
    wire.DRAIN: FramedConnection._on_drain,
    wire.PING: FramedConnection._on_ping,
    wire.DETAIN: FramedConnection._on_detention,
    wire.RELEASE: FramedConnection._on_detention,
    wire.FENCE: FramedConnection._on_fence,
    wire.YIELD: FramedConnection._on_departure,
    wire.GO_ON: FramedConnection._on_departure,
    wire.FOLLOW: FramedConnection._on_follow,
}

_RECEIVERS: Final[dict[Phase, _Receivers]] = {
    Phase.GREETED: {wire.PROBE: FramedConnection._on_probe, wire.HELLO: FramedConnection._on_hello},
    Phase.PROBE: {wire.PROBE: FramedConnection._on_probe},
    Phase.RESUMING: {wire.PING: FramedConnection._on_ping},
    Phase.NAMING: {**_WHILE_OPEN, wire.NAMES: FramedConnection._on_names},
    Phase.REPLAYING: _WHILE_OPEN,
    Phase.ON_TRIAL: _WHILE_OPEN,
    Phase.SERVING: _WHILE_OPEN,
    Phase.ENDED: {},
}
"""By phase and kind of frame. Any other frame closes the link. One that has ended ignores all."""
