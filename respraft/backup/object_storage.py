"""A `BackupPath` in a bucket of S3, or of a server with its API. obstore reads most AWS variables itself.

Requests are repeated here (`retries.py`), because obstore does so in silence, and counts the time of a
download from its beginning. Only the parts of an upload are left to it: it has no call for a single one.
"""

import errno
import io
import os
import re
import select
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Final

from obstore.exceptions import BaseError
from obstore.store import S3Store

from respraft.backup.archive import CHUNK_BYTES
from respraft.backup.object_errors import ChecksumError, RangeError, UnrepeatedError, error_of
from respraft.backup.retries import (
    PAUSE_S_MAX,
    SLOW_S,
    BrokenUploadError,
    TransientError,
    current_retries,
    on_thread,
)
from respraft.config import ConfigError
from respraft.config.buckets import SCHEME, endpoint_in

PART_BYTES: Final = 8 << 20
"""Of one request of an upload. The parts of a large object are larger."""

PARTS_MAX: Final = 9000
"""S3 allows 10,000."""

PARTS_AT_ONCE: Final = 2

UNKNOWN_BYTES: Final = 256 << 30
"""An object whose size is not known ahead can have so much."""

REQUEST_S: Final = 40
"""How long a request may take, and a download may be silent."""

ABORT_S: Final = 2
"""How long an interrupted upload gets to remove its parts."""

BYTES_PER_RETRY_S: Final = 256 << 20
"""A large upload has more to lose. A node retries it a second for so many bytes, up to REQUEST_S."""

_OTHER_LOGINS: Final = (
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_METADATA_ENDPOINT",
    "AWS_SKIP_SIGNATURE",
)
"""Without any of these, obstore asks the metadata service of EC2."""

_PREFERRED: Final = ("AWS_ENDPOINT_URL", "AWS_SESSION_TOKEN")
"""These win over AWS_ENDPOINT and AWS_TOKEN. obstore would take the one that is later in the environment."""

_CHECKSUM: Final = {"checksum_algorithm": "SHA256"}


def _new_store(
    bucket: str, given: Mapping[str, str], *, offset: int | None = None, retry_s: float = 0, **config: Any
) -> S3Store:
    """With `offset`, it is for downloads, and asks for the bytes from there on."""
    endpoint = endpoint_in(given)
    if endpoint and not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
        raise ConfigError("AWS_ENDPOINT_URL must be like https://host:port, without a user or a password")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"):
        if not given.get(name, "").isprintable():
            raise ConfigError(f"{name} has a line break or another control character. Remove it")
    is_not_ec2 = endpoint or "AWS_PROFILE" in given or given.get("AWS_EC2_METADATA_DISABLED") == "true"
    is_half = ("AWS_ACCESS_KEY_ID" in given) != ("AWS_SECRET_ACCESS_KEY" in given)
    if is_half or (is_not_ec2 and given.keys().isdisjoint(_OTHER_LOGINS)):
        raise ConfigError(
            f"{SCHEME}{bucket} needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Profiles are not read: "
            "`aws configure export-credentials --format env` prints the variables of one"
        )
    options: Any = {"allow_http": endpoint.startswith("http:"), "timeout": timedelta(seconds=REQUEST_S)}
    if offset is not None:
        options |= {"read_timeout": options["timeout"], "timeout": timedelta(days=30)}
    if offset:
        options["default_headers"] = {"Range": f"bytes={offset}-"}
    config |= {name.lower(): given[name] for name in _PREFERRED if name in given}
    _hide_empty_variables()
    try:
        if name := given.get("AWS_CA_BUNDLE", ""):
            options["root_certificate"] = Path(name).read_bytes()
        return S3Store(
            bucket,
            disable_bulk_delete=True,  # Some servers lack it.
            client_options=options,
            retry_config={
                "max_retries": 1000 if retry_s else 0,
                "retry_timeout": timedelta(seconds=retry_s),
                "backoff": {"max_backoff": timedelta(seconds=PAUSE_S_MAX)},
            },
            **config,
        )
    except OSError as error:
        raise ConfigError(f"AWS_CA_BUNDLE: {error.filename} cannot be read: {error.strerror}") from None
    except BaseError, ValueError:
        raise ConfigError(f"one of these variables has a wrong value: {', '.join(sorted(given))}") from None


def _hide_empty_variables() -> None:
    """obstore takes an empty variable for a value, and has no way to leave one out. `os.environ` keeps them.

    They are not put back, because `setenv` can free memory that another thread reads.
    """
    for name, value in os.environ.copy().items():
        if name.startswith("AWS_") and not value:
            os.unsetenv(name)


class _Client:
    """What the places below one URL share."""

    def __init__(self, bucket: str) -> None:
        self.variables: Final = {k: v for k, v in os.environ.items() if k.startswith("AWS_") and v}
        self.retries: Final = current_retries()
        self.store: Final = cache(partial(_new_store, bucket, self.variables))
        self.upload_config: dict[str, str] = {}
        self.store()
        self.store(offset=0)  # Or each thread of a reader would make one.


def object_place(bucket: str, key: str) -> BucketPath:
    """Return a place, without a request. Raises ConfigError if the variables cannot work."""
    return BucketPath(_Client(bucket), bucket, key)


@dataclass(frozen=True, slots=True, repr=False)
class BucketPath:
    """A directory exists while an object's key begins with it."""

    client: _Client = field(compare=False)
    bucket: str
    key: str

    def __repr__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.key}".removesuffix("/")

    def __truediv__(self, name: str) -> BucketPath:
        return BucketPath(self.client, self.bucket, f"{self.key}/{name}".removeprefix("/"))

    @property
    def name(self) -> str:
        return self.key.rpartition("/")[2]

    @property
    def parent(self) -> BucketPath:
        return BucketPath(self.client, self.bucket, self.key.rpartition("/")[0])

    def is_file(self) -> bool:
        return bool(self.key) and self.size() is not None

    def size(self) -> int | None:
        try:
            return self.ask(lambda: self.client.store().head(self.key))["size"]
        except FileNotFoundError:
            return None
        except OSError as error:
            if not isinstance(error, TransientError):
                self.open().close()  # The answer to a HEAD lacks the server's message.
            raise

    def is_dir(self) -> bool:
        return any(self._listed()) or not self.key

    def files(self) -> Iterator[str]:
        return iter(self._listed()[0])

    def sizes(self) -> dict[str, int]:
        return self._listed()[0]

    def folders(self) -> list[str]:
        return self._listed()[1]

    def open(self) -> BinaryIO:
        return io.BufferedReader(_Download(self))

    @contextmanager
    def create(self, size: int | None = None) -> Iterator[BinaryIO]:
        # Only `put` aborts an upload that fails. It wants to read the content, so it gets a thread.
        (reading, writing), is_whole = os.pipe(), threading.Event()

        def chunks(pipe: BinaryIO) -> Iterator[bytes]:
            yield from iter(lambda: pipe.read(CHUNK_BYTES), b"")
            if not is_whole.is_set():
                raise InterruptedError

        def upload() -> None:
            with os.fdopen(reading, "rb") as pipe:
                _Upload(self, chunks(pipe), UNKNOWN_BYTES if size is None else size).run()

        ended = on_thread(upload)
        try:
            with suppress(BrokenPipeError), _Pipe(writing, self) as pipe:  # `ended` has the reason.
                yield (file := io.BufferedWriter(pipe))
                file.flush()
                is_whole.set()
        except BaseException:
            wait([ended], ABORT_S)
            raise
        self.client.retries.result_of(self, ended)

    def read_bytes(self) -> bytes:
        return b"".join(iter(_Download(self).next_chunk, b""))

    def write_bytes(self, data: bytes) -> None:
        chunks = (data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES))
        _Upload(self, chunks, len(data)).run()

    def delete(self) -> None:
        with suppress(FileNotFoundError):
            self.ask(lambda: self.client.store().delete(self.key))

    def remove_unfinished(self, pattern: str) -> None:
        """Do nothing: the parts of a killed upload are no objects. A lifecycle rule removes them."""

    def ask[T](self, request: Callable[[], T]) -> T:
        """Run a request, with retries."""
        retries = self.client.retries
        return retries.run(lambda: retries.interruptibly(self, lambda: self.ask_once(request)))

    def ask_once[T](self, request: Callable[[], T]) -> T:
        """Turn the errors of a request into OSError."""
        try:
            return request()
        except (BaseError, FileNotFoundError, ValueError) as error:
            if getattr(error, "filename", None):  # An inner call has done so.
                raise
            raise error_of(str(error), str(self), self.client.variables) from None

    def _listed(self) -> tuple[dict[str, int], list[str]]:
        found = self.ask(lambda: self.client.store().list_with_delimiter(self.key))
        files = {o["path"].rpartition("/")[2]: o["size"] for o in found["objects"] if o["path"] != self.key}
        return files, [key.rpartition("/")[2] for key in found["common_prefixes"] if key != self.key]


class _Download(io.RawIOBase):
    """Reads an object. After a failure it asks for the rest, and each new byte renews the retries."""

    def __init__(self, place: BucketPath) -> None:
        self._place = place
        answer = place.ask(lambda: place.client.store(offset=0).get(place.key))
        self._meta = answer.meta
        self._chunks: Iterator[bytes] | None = iter(answer.stream(0))  # What it gathers, a failure drops.
        self._offset = 0
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        self._rest = self._rest or memoryview(self.next_chunk())
        part, self._rest = self._rest[: len(buffer)], self._rest[len(buffer) :]
        buffer[: len(part)] = part
        return len(part)

    def next_chunk(self) -> bytes:
        return self._place.ask(self._receive) if self._offset < self._meta["size"] else b""

    def _receive(self) -> bytes:
        """Return the next bytes. If a failure follows some, the next call raises it."""
        chunks, self._chunks = self._chunks or self._resumed(), None
        received, end = [], min(self._offset + CHUNK_BYTES, self._meta["size"])
        try:
            while self._offset < end:
                if (chunk := next(chunks, None)) is None:
                    raise TransientError(
                        errno.EIO, "the object storage sends too few bytes", str(self._place)
                    )
                received.append(chunk)
                self._offset += len(chunk)
        except (BaseError, TransientError) as error:
            if not any(map(len, received)):
                raise
            chunks = _failing(error.with_traceback(None))
        self._chunks = chunks
        return b"".join(received)

    def _resumed(self) -> Iterator[bytes]:
        place, offset, size = self._place, self._offset, self._meta["size"]
        try:
            store = place.client.store(offset=0)
            answer = place.ask_once(lambda: store.get(place.key, options={"range": {"offset": offset}}))
            known_by_size = {size: 0}
        except RangeError:
            # With the status 200, rclone sends the range, and other servers all. obstore takes such an
            # answer only if it does not know of the range.
            answer = _new_store(place.bucket, place.client.variables, offset=offset).get(place.key)
            known_by_size = {size - offset: 0, size: offset}
        known = known_by_size.get(answer.meta["size"])
        if known is None or _version_of(answer.meta) != _version_of(self._meta):
            raise OSError(errno.ESTALE, "the object was replaced while it was read. Try again", str(place))
        return _without_first(known, iter(answer.stream(0)))


def _version_of(meta: Mapping[str, object]) -> object:
    return meta["e_tag"] or meta["last_modified"]


def _failing(error: Exception) -> Iterator[bytes]:
    yield from ()
    raise error


def _without_first(count: int, chunks: Iterator[bytes]) -> Iterator[bytes]:
    for chunk in chunks:
        if len(chunk) > count:
            yield chunk[count:]
        count = max(0, count - len(chunk))


class _Upload:
    """Writes an object. It keeps the beginning, so that it can start again until a part is accepted."""

    def __init__(self, place: BucketPath, chunks: Iterator[bytes], size: int) -> None:
        self._place = place
        self._chunks = chunks
        self._part_bytes = max(PART_BYTES, size // PARTS_MAX)
        self._retry_s = max(place.client.retries.seconds, min(size // BYTES_PER_RETRY_S, REQUEST_S))
        self._kept = list(islice(chunks, PART_BYTES // CHUNK_BYTES + 1))
        self._taken_bytes = sum(map(len, self._kept))
        self._has_parts = self._taken_bytes > PART_BYTES
        self._has_taken_all = False
        self._can_restart = True

    def run(self) -> None:
        place, is_new = self._place, False
        try:
            is_new = self._has_parts and not place.is_file()
            place.ask(self._attempt)
        except OSError:
            self._kept.clear()  # The error refers to it until the next garbage collection.
            if not (is_new and self._has_taken_all and self._has_arrived()):
                raise

    def _has_arrived(self) -> bool:
        """Tell whether only the last answer was lost. A repetition of that request may find no upload."""
        with suppress(OSError):
            return self._place.size() == self._taken_bytes
        return False

    def _attempt(self) -> None:
        """Send checksums only to a bucket that wants them, as with Object Lock: some servers refuse them."""
        client = self._place.client
        config = client.upload_config
        try:
            self._put(**config)
        except ChecksumError:
            if config or not self._can_restart or "AWS_CHECKSUM_ALGORITHM" in client.variables:
                raise
            self._put(**_CHECKSUM)
            client.upload_config = _CHECKSUM

    def _put(self, **config: str) -> None:
        place = self._place
        if not self._has_parts:
            put = partial(place.client.store(**config).put, file=iter(self._kept), use_multipart=False)
        else:
            put = partial(place.client.store(retry_s=self._retry_s, **config).put, file=self._content())
        try:
            place.ask_once(lambda: put(place.key, chunk_size=self._part_bytes, max_concurrency=PARTS_AT_ONCE))
        except TransientError as error:
            if self._can_restart:
                raise
            kind = BrokenUploadError if isinstance(error, UnrepeatedError) else OSError
            raise kind(error.errno, error.strerror, error.filename) from None

    def _content(self) -> Iterator[bytes]:
        yield from self._kept
        kept_max = (PARTS_AT_ONCE + 1) * self._part_bytes // CHUNK_BYTES
        try:
            for chunk in self._chunks:
                self._kept.append(chunk)
                self._taken_bytes += len(chunk)
                if not self._can_restart or len(self._kept) > kept_max:
                    self._kept, self._can_restart = [], False
                yield chunk
        except Exception:
            self._can_restart = False  # It would take the beginning for the whole.
            raise
        self._has_taken_all = True


class _Pipe(io.FileIO):
    """The way into an upload. That it stays full is the only sign that obstore repeats a part."""

    def __init__(self, descriptor: int, place: BucketPath) -> None:
        super().__init__(descriptor, "wb")
        os.set_blocking(descriptor, False)
        self._place = place
        self._is_interrupted = False
        self._room = select.poll()
        self._room.register(descriptor, select.POLLOUT)

    def write(self, data: Any, /) -> int:
        if self._is_interrupted:  # A compressor flushes on its way out, and would wait again.
            return len(data)
        try:
            while not self._room.poll(SLOW_S * 1000):
                self._place.client.retries.note_delay(self._place)
        except KeyboardInterrupt:
            self._is_interrupted = True
            raise
        return super().write(data)
