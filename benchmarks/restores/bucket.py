"""A read-only S3 server on loopback, cheap enough to share two cores with its client.

Its objects are rows of SQLite, because a week has a million of them.
"""

import asyncio
import sqlite3
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple, cast
from urllib.parse import parse_qsl, unquote

import uvloop

PAGE_NAMES: Final = 1000

_SCHEMA: Final = """
    CREATE TABLE IF NOT EXISTS objects (prefix, name, size, data);
    CREATE UNIQUE INDEX IF NOT EXISTS names ON objects (prefix, name, size);
"""
"""A folder has a row too, with a slash behind its name."""

_HEAD: Final = (
    b'HTTP/1.1 %b\r\nContent-Length: %d\r\nETag: "1"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n'
)
_DETAILS: Final = (
    "<LastModified>2026-01-01T00:00:00.000Z</LastModified><ETag>&quot;1&quot;</ETag>"
    "<StorageClass>STANDARD</StorageClass>"
)


class Bucket:
    def __init__(self, file: Path) -> None:
        self.requests: Final = Counter[str]()
        self._rows = sqlite3.connect(file, check_same_thread=False)
        self._rows.executescript(_SCHEMA)
        self._prefixes = {""}

    def close(self) -> None:
        self._rows.commit()
        self._rows.close()

    def put(self, key: str, data: bytes) -> None:
        prefix, name = _split(key)
        self._rows.execute("INSERT INTO objects VALUES (?, ?, ?, ?)", (prefix, name, len(data), data))
        if prefix not in self._prefixes:
            self._prefixes.add(prefix)
            self.put(prefix, b"")

    def names(self, prefix: str, after: str = "", most: int = -1) -> list[tuple[str, int]]:
        query = "SELECT name, size FROM objects WHERE prefix = ? AND name > ? ORDER BY name LIMIT ?"
        return self._rows.execute(query, (prefix, after, most)).fetchall()

    def answer(self, method: str, target: str) -> bytes:
        path, _, query = target.partition("?")
        if "delimiter=" in query:
            method, found = "LIST", (self._page(dict(parse_qsl(query))),)
        else:
            key = _split(unquote(path)[1:].partition("/")[2])
            found = self._rows.execute(
                "SELECT data FROM objects WHERE prefix = ? AND name = ?", key
            ).fetchone()
        self.requests[method] += 1
        if not found:
            return _HEAD % (b"404 Not Found", 0)
        return _HEAD % (b"200 OK", len(found[0])) + (b"" if method == "HEAD" else found[0])

    def _page(self, query: dict[str, str]) -> bytes:
        prefix = query.get("prefix", "")
        names = self.names(prefix, query.get("continuation-token", ""), PAGE_NAMES + 1)
        page = names[:PAGE_NAMES]
        rows = [
            f"<Contents><Key>{prefix}{name}</Key><Size>{size}</Size>{_DETAILS}</Contents>"
            for name, size in page
            if name[-1] != "/"
        ]
        rows += [
            f"<CommonPrefixes><Prefix>{prefix}{n}</Prefix></CommonPrefixes>" for n, _ in page if n[-1] == "/"
        ]
        if len(names) > PAGE_NAMES:
            rows.append("<IsTruncated>true</IsTruncated>")
            rows.append(f"<NextContinuationToken>{page[-1][0]}</NextContinuationToken>")
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()


def _split(key: str) -> tuple[str, str]:
    at = key.rfind("/", 0, -1) + 1
    return key[:at], key[at:]


class NewObject(NamedTuple):
    """As much of a `BackupPath` as is needed to write an archive."""

    bucket: Bucket
    key: str

    def __truediv__(self, name: str) -> NewObject:
        return NewObject(self.bucket, f"{self.key}/{name}")

    @property
    def name(self) -> str:
        return _split(self.key)[1]

    def write_bytes(self, data: bytes) -> None:
        self.bucket.put(self.key, data)


class _Connection(asyncio.Protocol):
    def __init__(self, bucket: Bucket, delay_s: float) -> None:
        self._bucket = bucket
        self._delay_s = delay_s
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        *requests, self._received = (self._received + data).split(b"\r\n\r\n")
        for request in requests:
            asyncio.get_running_loop().call_later(
                self._delay_s, self._answer, *request.decode().split(" ", 2)[:2]
            )

    def _answer(self, method: str, target: str) -> None:
        answer = self._bucket.answer(method, target)
        if not self._transport.is_closing():
            self._transport.write(answer)


@contextmanager
def serving(bucket: Bucket, delay_s: float) -> Iterator[str]:
    """Yield the endpoint."""
    loop = uvloop.new_event_loop()
    listening = loop.create_server(lambda: _Connection(bucket, delay_s), "127.0.0.1", 0, backlog=1024)
    server = loop.run_until_complete(listening)
    endpoint = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    (thread := threading.Thread(target=loop.run_forever)).start()
    try:
        yield endpoint
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        loop.close()
