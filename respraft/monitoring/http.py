"""The HTTP port of a node or a proxy: metrics, health checks and the status page.

    /livez    200 if the process works. If not: 503 with the reason, and the process should be restarted
    /readyz   200 if the node serves clients. If not: 503 with the reason, and clients should use other nodes
    /servez   the same, but also 503 while its group waits for `shard create`, `add`, `repair` or other groups
    /metrics  metrics in the Prometheus text format
    /         the status page (`status_page.py`). It gets its figures from /status.json
    /login    asks for a user and a password, then shows the status page

This is the part of HTTP/1.1 that Prometheus, health checks and browsers need. Requests have no bodies. A
pipelined request is not answered, and closes the connection.

There are limits for the size of a request's head, the number of connections and the time between two
requests. While a client does not read its replies, the server does not read its requests. A wrong password
ends the connection.

A new connection is never refused, because it may be a health check. If there are too many connections, the
server closes one of the host that has the most, so that a flood from one host cannot close those of others.
"""

import asyncio
import http
import logging
import time
from collections import Counter
from collections.abc import Callable, Sequence
from email.utils import formatdate
from typing import Final, NamedTuple, Protocol, TypeAlias, cast

from respraft.config import OFF, HttpConfig, parse_address
from respraft.config.open_files import shares
from respraft.net.certificates import Certificates
from respraft.net.limited_log import LimitedLog
from respraft.net.listener import Listener
from respraft.net.tls import Incoming

HEAD_BYTES_MAX: Final = 8 << 10
"""Maximum size of a request line with its header fields. Prometheus and curl send a few hundred bytes."""
REQUEST_SECONDS_MAX: Final = 60.0
"""A connection without a complete request for this long is closed. Prometheus usually asks every 15 s and
keeps its connection."""

METRICS_PER_SECOND_MAX: Final = 5
"""How often the metrics are made in a second. The node does nothing else in these milliseconds. Without the
limit, a flood of requests can delay the heartbeats of a leader until another node is elected. Further
requests get the last metrics again."""

Health: TypeAlias = Callable[[], tuple[bool, str]]
"""Returns whether the node is live or ready, and the reason in one line."""

_NEEDS_TLS: Final = b"HTTP/1.0 400 Bad Request\r\n\r\nthis port needs TLS: use https://\n"

_log: Final = logging.getLogger("respraft.http")

_END_OF_HEAD: Final = b"\r\n\r\n"
_TEXT: Final = "text/plain; charset=utf-8"
_PROMETHEUS_TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
_HTML: Final = "text/html; charset=utf-8"
_JSON: Final = "application/json"
_METHODS: Final = ("GET", "HEAD")
_PAGE_PATHS: Final = ("/", "/status.json", "/login")


class Page(Protocol):
    """The status page."""

    def html(self) -> tuple[bytes, str]:
        """Return the page and its Content-Security-Policy."""
        ...

    def figures(self, *, everything: bool) -> bytes:
        """Return what the page shows, as JSON. `everything`: also what needs authentication."""
        ...

    def admits(self, host: str, site: str, authorization: str) -> bool:
        """Return whether a visitor from `host` may see everything. `site` is the HTTP field Host, and
        `authorization` the one with the password."""
        ...


class HttpServer:
    """Answers requests by calling its functions on the event loop."""

    def __init__(
        self,
        *,
        live: Health,
        ready: Health,
        metrics: Callable[[], bytes],
        serving: Health | None = None,
        page: Page | None = None,
        live_paths: Sequence[str] = ("/livez",),
        request_seconds_max: float = REQUEST_SECONDS_MAX,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self.request_seconds_max = request_seconds_max
        self.connections: dict[_Connection, None] = {}  # Sorted by their last request, oldest first.
        self._checks = {**dict.fromkeys(live_paths, live), "/readyz": ready, "/servez": serving or ready}
        self._metrics = metrics
        self._page = page
        self._monotonic_s = monotonic_s
        self._exposition = b""
        self._second_s = monotonic_s()  # When the present second began.
        self._expositions = 0  # In this second.
        self._connections_max = shares().strangers  # Prometheus and health checks need only a few.
        self._server: Listener | None = None

    async def start(self, config: HttpConfig, certificates: Certificates | None = None) -> None:
        """Listen. Raises OSError if that is not possible."""
        host, port = parse_address(config.listen)
        tls = None
        if certificates is not None and config.tls != OFF:
            warn = LimitedLog(self._monotonic_s, _log).warn
            tls = Incoming(mode=config.tls, context=certificates.for_clients, warn=warn, refusal=_NEEDS_TLS)
        self._server = await Listener.open(lambda: _Connection(self), host, port, tls=tls)

    async def close(self) -> None:
        """Stop listening, and close all connections at once."""
        if self._server is None:
            return
        self._server.close()
        for connection in list(self.connections):
            connection.abort()

    def take(self, connection: _Connection) -> None:
        """Add a new connection. If there are too many, choose the host with the most connections, and close
        the one that has sent no request for the longest time."""
        if len(self.connections) >= self._connections_max:
            [(host, _)] = Counter(each.host for each in self.connections).most_common(1)
            oldest = next(each for each in self.connections if each.host == host)
            del self.connections[oldest]
            oldest.abort()
        self.connections[connection] = None

    def respond(self, request: _Request, host: str) -> _Response:
        """Return the response to a valid request from `host`."""
        path = request.path
        if path not in ("/metrics", *self._checks, *(_PAGE_PATHS if self._page else ())):
            return _Response(
                http.HTTPStatus.NOT_FOUND, b"not found; use /metrics, /livez, /readyz or /servez\n"
            )
        if request.method not in _METHODS:
            return _Response(http.HTTPStatus.METHOD_NOT_ALLOWED, b"use GET or HEAD\n")
        if self._page is not None and path in _PAGE_PATHS:
            return _show(self._page, request, host)
        if path == "/metrics":
            return _Response(http.HTTPStatus.OK, self._limited_metrics(), _PROMETHEUS_TEXT)
        healthy, reason = self._checks[path]()
        status = http.HTTPStatus.OK if healthy else http.HTTPStatus.SERVICE_UNAVAILABLE
        return _Response(status, f"{reason}\n".encode())

    def _limited_metrics(self) -> bytes:
        now_s = self._monotonic_s()
        if now_s - self._second_s >= 1:
            self._second_s, self._expositions = now_s, 0
        if self._expositions < METRICS_PER_SECOND_MAX:
            self._expositions += 1
            self._exposition = self._metrics()
        return self._exposition


class _Response(NamedTuple):
    status: http.HTTPStatus
    body: bytes
    content_type: str = _TEXT
    fields: tuple[str, ...] = ()
    is_last: bool = False
    """Whether the connection ends with it."""

    def encode(self, *, with_body: bool, keep_alive: bool) -> bytes:
        lines = [
            f"HTTP/1.1 {self.status.value} {self.status.phrase}",
            f"Date: {formatdate(usegmt=True)}",
            f"Content-Type: {self.content_type}",
            f"Content-Length: {len(self.body)}",
            "Cache-Control: no-store",
            "X-Content-Type-Options: nosniff",
            *self.fields,
            f"Connection: {'keep-alive' if keep_alive else 'close'}",
        ]
        if self.status is http.HTTPStatus.METHOD_NOT_ALLOWED:
            lines.append(f"Allow: {', '.join(_METHODS)}")
        head = "\r\n".join(lines).encode("ascii") + _END_OF_HEAD
        return head + self.body if with_body else head


class _Request(NamedTuple):
    method: str
    path: str
    keep_alive: bool
    site: str
    authorization: str


def _show(page: Page, request: _Request, host: str) -> _Response:
    """Return the status page, or a part of it."""
    if request.path == "/":
        text, policy = page.html()
        fields = (f"Content-Security-Policy: {policy}", "Referrer-Policy: no-referrer")
        return _Response(http.HTTPStatus.OK, text, _HTML, fields)
    admitted = page.admits(host, request.site, request.authorization)
    is_wrong = bool(request.authorization) and not admitted
    if request.path == "/status.json":
        return _Response(http.HTTPStatus.OK, page.figures(everything=admitted), _JSON, is_last=is_wrong)
    if admitted:
        return _Response(http.HTTPStatus.SEE_OTHER, b"logged in\n", fields=("Location: /",))
    return _Response(
        http.HTTPStatus.UNAUTHORIZED,
        b"use the name and the password of a Redis user that may run RAFT.EVENTS\n",
        fields=('WWW-Authenticate: Basic realm="respraft", charset="UTF-8"',),
        is_last=is_wrong,
    )


class _BadRequest(Exception):
    """The request is not valid, or it has a body. The client gets an error, and the connection is closed."""

    def __init__(self, text: str, status: http.HTTPStatus = http.HTTPStatus.BAD_REQUEST) -> None:
        super().__init__(text)
        self.response = _Response(status, f"{text}\n".encode())


class _Connection(asyncio.Protocol):
    """One connection. It answers one request after the other."""

    _transport: asyncio.Transport
    _deadline: asyncio.TimerHandle

    def __init__(self, server: HttpServer) -> None:
        self.host = ""
        self._server = server
        self._received = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not inherit from it.
        self.host = (transport.get_extra_info("peername") or ("",))[0]
        self._arm_deadline()
        if self.host:
            self._server.take(self)
        else:  # It was reset before it was accepted, so nobody reads a response.
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        self._server.connections.pop(self, None)

    def data_received(self, data: bytes) -> None:
        if self._transport.is_closing():
            return
        self._received += data
        try:
            request = self._take_request()
        except _BadRequest as refusal:
            self._finish(refusal.response.encode(with_body=True, keep_alive=False))
            return
        if request is None:
            return
        response = self._server.respond(request, self.host)
        # Further bytes are a pipelined request, which is not supported.
        keep_alive = request.keep_alive and not self._received and not response.is_last
        encoded = response.encode(with_body=request.method != "HEAD", keep_alive=keep_alive)
        if not keep_alive:
            self._finish(encoded)
            return
        self._transport.write(encoded)
        self._server.connections[self] = self._server.connections.pop(self)
        self._deadline.cancel()
        self._arm_deadline()

    def pause_writing(self) -> None:
        self._transport.pause_reading()

    def resume_writing(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def abort(self) -> None:
        """Close the connection at once. The client may lose replies that it has not read."""
        self._transport.abort()

    def _finish(self, last_response: bytes) -> None:
        self._transport.write(last_response)
        self._transport.close()

    def _arm_deadline(self) -> None:
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(self._server.request_seconds_max, self._transport.abort)

    def _take_request(self) -> _Request | None:
        """Take one request out of the received bytes. Return None if it is not complete."""
        end = self._received.find(_END_OF_HEAD)
        if max(end, len(self._received) if end < 0 else 0) > HEAD_BYTES_MAX:
            status = http.HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
            raise _BadRequest(f"the head of the request is longer than {HEAD_BYTES_MAX} bytes", status)
        if end < 0:
            return None
        head = bytes(self._received[:end])
        del self._received[: end + len(_END_OF_HEAD)]
        return _parse_head(head)


def _parse_head(head: bytes) -> _Request:
    """Parse the request line and the header fields. Raises only _BadRequest."""
    first, *rest = head.decode("latin-1").split("\r\n")
    parts = first.split(" ")
    if len(parts) != 3 or not parts[0].isalpha() or not parts[1].startswith("/"):
        raise _BadRequest("this is not an HTTP request line")
    method, target, version = parts
    if version not in ("HTTP/1.1", "HTTP/1.0"):
        raise _BadRequest("use HTTP/1.1", http.HTTPStatus.HTTP_VERSION_NOT_SUPPORTED)
    fields: dict[str, str] = {}
    for line in rest:
        name, separator, value = line.partition(":")
        if not separator or not name or name != name.strip():
            raise _BadRequest("this is not an HTTP header field")
        fields[name.lower()] = value.strip()
    if version == "HTTP/1.1" and "host" not in fields:
        raise _BadRequest("the Host field is missing")
    if fields.get("content-length", "0") != "0" or "transfer-encoding" in fields:
        raise _BadRequest("requests with a body are not supported")
    options = {option.strip() for option in fields.get("connection", "").lower().split(",")}
    keep_alive = "close" not in options and (version == "HTTP/1.1" or "keep-alive" in options)
    site, authorization = fields.get("host", ""), fields.get("authorization", "")
    return _Request(method, target.partition("?")[0], keep_alive, site, authorization)
