"""Keeps the sending link to one peer up: dials, and dials again after a failure.

The pause before the next attempt:

* No pause after the loss of a link that was up for a while. If the peer's process has ended, its host refuses
  the connection at once. So the owner knows it (`on_dial_refused`) before a heartbeat is missing.
* After a failed attempt, or the loss of a link soon after it came up: twice the previous pause, from
  `_PAUSE_MS_MIN` to `reconnect_ms_max`, times a random factor, so that nodes do not dial at the same moments.
* No pause if there is a sign that the peer has changed (`hasten`), or if this node has closed the link to
  introduce itself again (`renew`).
"""

import asyncio
import logging
import random
from collections.abc import Callable
from itertools import product
from typing import Final

from respraft.net.limited_log import Grace, LimitedLog
from respraft.net.resolver import RESOLVER, Resolver
from respraft.net.tls import Outgoing
from respraft.peer.failure import OF_ABSENT, Cause, cause_of_end, cause_of_error
from respraft.peer.handshake import Refusal, objection_of
from respraft.peer.interface import Introduction, PeerMessage, Receiver
from respraft.peer.link import SendingLink
from respraft.raft.message import NodeId

_PAUSE_MS_MIN: Final = 20
_STABLE_S: Final = 1.0
"""If a link is lost sooner after it came up, the loss counts as a failed attempt."""

_LOG: Final = logging.getLogger("respraft.peer")


class Backoff:
    """Calculates the pause before the next attempt, in milliseconds."""

    def __init__(self, *, rng: random.Random, pause_ms_max: int) -> None:
        """Begin without failures."""
        self._rng = rng
        self._pause_ms_max = pause_ms_max
        self._failures = 0  # In a row.
        self._brief_links = 0  # In a row. A successful attempt does not reset it.

    def after_failure(self) -> float:
        """Return the pause after a failed attempt."""
        self._failures += 1
        return self._pause_ms(self._failures)

    def after_loss(self, up_s: float) -> float:
        """Return the pause after the loss of a link that was up for `up_s`."""
        self._failures = 0
        self._brief_links = 0 if up_s >= _STABLE_S else self._brief_links + 1
        return self._pause_ms(self._brief_links)

    def _pause_ms(self, failures: int) -> float:
        if failures == 0:
            return 0.0
        pause_ms = min(self._pause_ms_max, _PAUSE_MS_MIN << min(failures - 1, 20))
        return pause_ms * self._rng.uniform(0.5, 1.0)


class Dialer[M: PeerMessage]:
    """Owns the sending link to one peer."""

    def __init__(
        self,
        *,
        peer: NodeId,
        address: tuple[str, int],
        new_link: Callable[[Dialer[M]], SendingLink[M]],
        receiver: Receiver[M],
        limited_log: LimitedLog,
        backoff: Backoff,
        connect_timeout_ms: int,
        tls: Outgoing,
        resolver: Resolver = RESOLVER,
        is_stopping: Callable[[], bool] = lambda: False,
    ) -> None:
        """Prepare to dial `peer` at `address`.

        `new_link` creates a link, whose owner is this dialer. While this node `is_stopping`, the loss of the
        peer is no warning: the whole cluster may be stopping.
        """
        self.up: SendingLink[M] | None = None
        """The link, while it is up."""
        self.ended_by_peer = False
        """The peer has closed the last link that was up."""
        self.attempts = 0
        self.errors = 0
        self.oks = 0
        self.up_at = -1.0
        """Loop time at which a link last came up; -1.0: never."""
        self.refusal = ""
        """Why one node has refused the other at the last attempt; "" if there was no refusal."""
        self.cause: Cause | None = None
        """Why the last attempt has failed; None if it has succeeded."""
        self._peer = peer
        self._address = address
        self._name = f"node {peer} at {address[0]}:{address[1]}"
        self._new_link = new_link
        self._receiver = receiver
        self._limited_log = limited_log
        self._grace = Grace(asyncio.get_running_loop().time)
        self._is_stopping = is_stopping
        self._backoff = backoff
        self._connect_timeout_ms = connect_timeout_ms
        self._tls = tls
        self._resolver = resolver
        self._link: SendingLink[M] | None = None  # The current link, up or in its handshake.
        self._attempt: asyncio.Task[None] | None = None
        self._redial: asyncio.TimerHandle | None = None
        self._outdated: SendingLink[M] | None = None  # A link to close as soon as it is up (`renew`).
        self.port_closed = False
        """At the last attempt, the host answered that nothing listens at the address."""
        self._stopped = False
        self._has_logged_defect = False
        self._silent = False  # The receiver gets no more events.

    def dial(self) -> None:
        """Begin an attempt."""
        assert self._link is None and not self._stopped
        self._redial = None
        self.attempts += 1
        self._attempt = asyncio.get_running_loop().create_task(self._connect())

    def hasten(self) -> None:
        """Dial now if the dialer is waiting for the next attempt."""
        if self._redial is not None:
            self._redial.cancel()
            self.dial()

    @property
    def introduced(self) -> Introduction | None:
        """What this node has told about itself on the current link; None without a link."""
        return self._link.handshake.own if self._link is not None else None

    def renew(self) -> None:
        """Replace the link by a new one, so that this node introduces itself again in the handshake."""
        self._outdated = self._link
        if self.up is not None:
            self.up.finish("this node introduces itself again")

    def stop(self, reason: str) -> None:
        """Stop dialling and close the link. If the link was up, the receiver gets `on_link_down`."""
        self._stop_dialling()
        if self._link is not None:
            self._link.end(reason)

    async def close(self, reason: str, wait_s: float) -> None:
        """Stop dialling and close the link, without events. Sent data has `wait_s` to leave."""
        self._silent = True
        attempt = self._stop_dialling()
        if attempt is not None:
            await asyncio.wait([attempt])
        if (link := self._link) is not None:
            link.flush()
            link.finish(reason)
            _, waiting = await asyncio.wait([link.lost], timeout=wait_s)
            if waiting:
                link.abort()

    # --- LinkOwner

    def link_up(self, link: SendingLink[M]) -> None:
        """The peer has accepted this node."""
        assert link.peer is not None
        self.oks += 1
        self._grace.end()
        self.up = link
        self.up_at = asyncio.get_running_loop().time()
        self.refusal = ""
        self.cause = None
        self.ended_by_peer = False
        _LOG.info(f"the link to {self._name} is up")
        self._receiver.on_link_up(link.peer)
        if self._outdated is link:
            self.renew()

    def _log_loss(self, reason: str, is_meant: bool) -> None:
        level = logging.INFO if is_meant or self._is_stopping() else logging.WARNING
        _LOG.log(level, f"the link to {self._name} is down: {reason}")

    def link_lost(self, link: SendingLink[M]) -> None:
        """Schedule the next attempt and tell the receiver what has happened."""
        self._link = None
        outdated, self._outdated = self._outdated is link, None
        was_up = self.up is link
        self.up = None
        if self._silent:
            return
        self.refusal = link.refusal.text if link.refusal is not None else ""
        if was_up:
            self.ended_by_peer = link.ended_by_peer
            # A signal may have come that stops this node too. The loop needs one turn to read it, and one
            # to call its handler.
            loop = asyncio.get_running_loop()
            loop.call_soon(loop.call_soon, self._log_loss, link.reason, outdated)
            up_s = loop.time() - self.up_at
            self._dial_after(0.0 if outdated else self._backoff.after_loss(up_s))
            self._receiver.on_link_down(self._peer, by_peer=link.ended_by_peer)
        else:
            self.cause = cause_of_end(
                link.refusal, broken=link.broken, dropped=link.dropped, encrypted=link.encrypted
            )
            self._attempt_failed(link.reason, link.refusal)
        if link.refusal is not None and link.refusal.by_peer:
            self._receiver.on_refused(self._peer, objection_of(link.refusal))

    # --- private

    async def _connect(self) -> None:
        error: OSError | None = None
        try:
            await connect_to_any(
                self._begin_link, self._address, self._tls, self._connect_timeout_ms, self._resolver
            )
        except OSError as failure:  # Also TimeoutError.
            error = failure.with_traceback(None)  # Or it would form a reference cycle with this frame.
        except Exception as defect:  # It must not end the attempts.
            error = OSError(f"a defect of respraft: {defect!r}")
            if not self._has_logged_defect:
                self._has_logged_defect = True
                _LOG.exception(f"a defect has ended a dial of {self._name}. Report this traceback")
        finally:
            self._attempt = None
            self.port_closed = isinstance(error, ConnectionRefusedError)
            link = self._link
            if link is not None and not link.connected:
                link = self._link = None  # Some event loops create the protocol before they connect.
        if error is None or self._stopped:
            return  # `link_lost` handles the end of a connected link.
        if link is not None:
            # The timeout ended in the pass of the event loop that made the connection. Then uvloop closes
            # such a connection without a call of `connection_lost`.
            link.end("the connection was made too late")
            link.connection_lost(error)
            return
        self.refusal = ""
        self.cause = cause_of_error(error)
        self._attempt_failed(str(error) or "no answer", None)
        if isinstance(error, ConnectionRefusedError):
            self._receiver.on_dial_refused(self._peer)

    def _begin_link(self) -> SendingLink[M]:
        self._link = self._new_link(self)
        return self._link

    def _attempt_failed(self, reason: str, refusal: Refusal | None) -> None:
        self.errors += 1
        if refusal is None:
            level = self._grace.level(is_fault=self.cause not in OF_ABSENT)
            self._limited_log.log(
                logging.INFO if self._is_stopping() else level, f"cannot connect to {self._name}: {reason}"
            )
        elif refusal.by_peer:
            self._limited_log.warn(f"{self._name} refuses this node: {reason}")
        else:
            self._limited_log.warn(f"this node refuses {self._name}: {reason}")
        self._dial_after(self._backoff.after_failure())

    def _stop_dialling(self) -> asyncio.Task[None] | None:
        self._stopped = True
        if self._redial is not None:
            self._redial.cancel()
            self._redial = None
        if self._attempt is not None:
            self._attempt.cancel()
        return self._attempt

    def _dial_after(self, pause_ms: float) -> None:
        if not self._stopped:
            self._redial = asyncio.get_running_loop().call_later(pause_ms / 1000, self.dial)


async def connect_to_any(
    new_protocol: Callable[[], asyncio.Protocol],
    address: tuple[str, int],
    tls: Outgoing,
    timeout_ms: int,
    resolver: Resolver = RESOLVER,
) -> None:
    """Try the numeric addresses of a host one after the other, until a connection succeeds.

    The timeout begins after the DNS lookup. An address that uses it up is tried last the next time.

    Raises:
        ConnectionRefusedError: All of them refuse the connection.
        OSError: All attempts have failed, and not all of them with a refusal. Or the name has no address.
    """
    loop = asyncio.get_running_loop()
    host, port = address
    errors: list[OSError] = []
    addresses = await resolver.resolve(host)
    deadline = loop.time() + timeout_ms / 1000
    closed = ""
    for numeric, context in product(addresses, tls.ways()):
        if numeric == closed:
            continue  # A node that has just started would get a link without TLS.
        try:
            # With TLS, asyncio wants a host name. The certificate need not have it (`Certificates`).
            name = None if context is None else ""
            async with asyncio.timeout_at(deadline):
                await loop.create_connection(new_protocol, numeric, port, ssl=context, server_hostname=name)
            return
        except TimeoutError:
            resolver.try_last(host, numeric)
            raise
        except OSError as error:
            errors.append(error.with_traceback(None))
            closed = numeric if isinstance(error, ConnectionRefusedError) else ""
    errors.sort(key=lambda error: isinstance(error, ConnectionRefusedError))
    raise errors.pop(0)  # An error that stays in this frame must have no traceback, or they form a cycle.
