"""A `Place` in a bucket of S3, or of a server with its API. obstore reads most AWS variables itself.

The text of its errors can have the access key, which some servers repeat. So only their codes are shown.
"""

import errno
import io
import os
import re
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Any, BinaryIO, Final

from obstore.exceptions import BaseError
from obstore.store import S3Store

from respraft.backup.archive import CHUNK_BYTES
from respraft.config import ConfigError
from respraft.config.buckets import SCHEME

PART_BYTES: Final = 8 << 20
"""Of one request of an upload. The parts of a large object are larger."""

PARTS_MAX: Final = 9000
"""S3 allows 10,000."""

PARTS_AT_ONCE: Final = 2

UNKNOWN_BYTES: Final = 256 << 30
"""An object whose size is not known ahead can have so much."""

REQUEST_S: Final = 40
"""How long a request may take, and a download may be silent."""

RETRIES: Final = 8
RETRY_S: Final = 5
"""How often and for how long one that fails is repeated."""

BYTES_PER_RETRY_S: Final = 256 << 20
"""A large upload has more to lose. It gets a second for so many bytes, up to REQUEST_S."""

_REMEDIES: Final = {
    "301": "Set AWS_REGION to the region of the bucket",
    "400": "Check AWS_REGION, AWS_ENDPOINT_URL and AWS_SESSION_TOKEN",
    "403": "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, their permissions, and the clock of this host",
    "404": "Check the names of the bucket and the object",
}

_OTHER_LOGINS: Final = (
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_METADATA_ENDPOINT",
    "AWS_SKIP_SIGNATURE",
)
"""Without any of these, obstore asks the metadata service of EC2."""


@cache
def _store_of(
    bucket: str, variables: frozenset[tuple[str, str]], *, streams: bool = False, retry_s: int = RETRY_S
) -> S3Store:
    given = dict(variables)
    endpoint = next(
        filter(None, map(given.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"))), ""
    )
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
    if streams:
        options |= {"read_timeout": options["timeout"], "timeout": timedelta(days=30)}
    try:
        if name := given.get("AWS_CA_BUNDLE", ""):
            options["root_certificate"] = Path(name).read_bytes()
        return S3Store(
            bucket,
            disable_bulk_delete=True,  # Some servers lack it.
            client_options=options,
            retry_config={
                "max_retries": RETRIES * retry_s // RETRY_S,
                "retry_timeout": timedelta(seconds=retry_s),
            },
        )
    except OSError as error:
        raise ConfigError(f"AWS_CA_BUNDLE: {error.filename} cannot be read: {error.strerror}") from None
    except (BaseError, ValueError):
        raise ConfigError(f"one of these variables has a wrong value: {', '.join(sorted(given))}") from None


def _variables() -> frozenset[tuple[str, str]]:
    return frozenset(each for each in os.environ.items() if each[0].startswith("AWS_") and each[1])


def object_place(bucket: str, key: str) -> "ObjectPlace":
    """Return a place, without a request. Raises ConfigError if the variables cannot work."""
    return ObjectPlace(_store_of(bucket, _variables()), bucket, key)


@dataclass(frozen=True, slots=True, repr=False)
class ObjectPlace:
    """A directory exists while an object's key begins with it."""

    store: S3Store
    bucket: str
    key: str

    def __repr__(self) -> str:
        return f"{SCHEME}{self.bucket}/{self.key}".removesuffix("/")

    def __truediv__(self, name: str) -> "ObjectPlace":
        return ObjectPlace(self.store, self.bucket, f"{self.key}/{name}".removeprefix("/"))

    @property
    def name(self) -> str:
        return self.key.rpartition("/")[2]

    @property
    def parent(self) -> "ObjectPlace":
        return ObjectPlace(self.store, self.bucket, self.key.rpartition("/")[0])

    def is_file(self) -> bool:
        with suppress(FileNotFoundError), self.asking():
            return bool(self.key and self.store.head(self.key))
        return False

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
        size = UNKNOWN_BYTES if size is None else size
        part_bytes, retry_s = max(PART_BYTES, size // PARTS_MAX), min(size // BYTES_PER_RETRY_S, REQUEST_S)
        store = _store_of(self.bucket, _variables(), retry_s=retry_s) if retry_s > RETRY_S else self.store
        (reading, writing), is_whole, ended = os.pipe(), threading.Event(), Future[None]()

        def parts(pipe: BinaryIO) -> Iterator[bytes]:
            yield from iter(lambda: pipe.read(CHUNK_BYTES), b"")
            if not is_whole.is_set():
                raise InterruptedError

        def upload() -> None:
            with os.fdopen(reading, "rb") as pipe:
                try:
                    with self.asking():
                        store.put(self.key, parts(pipe), chunk_size=part_bytes, max_concurrency=PARTS_AT_ONCE)
                    ended.set_result(None)
                except BaseException as error:
                    ended.set_exception(error)

        thread = threading.Thread(target=upload, name="respraft-upload", daemon=True)
        thread.start()
        try:
            with suppress(BrokenPipeError), os.fdopen(writing, "wb") as file:  # `ended` has the reason.
                yield file
                file.flush()
                is_whole.set()
        finally:
            thread.join(RETRY_S)
        ended.result()

    def read_bytes(self) -> bytes:
        with self.asking():
            return bytes(self.store.get(self.key).bytes())

    def write_bytes(self, data: bytes) -> None:
        with self.asking():
            is_large = len(data) > 2 * PART_BYTES
            self.store.put(self.key, data, use_multipart=is_large, max_concurrency=PARTS_AT_ONCE)

    def delete(self) -> None:
        with suppress(FileNotFoundError), self.asking():
            self.store.delete(self.key)

    def remove_unfinished(self, pattern: str) -> None:
        """Do nothing: the parts of a killed upload are no objects. A lifecycle rule removes them."""

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Turn the errors of a request into OSError."""
        try:
            yield
        except (BaseError, FileNotFoundError, ValueError) as error:
            raise OSError(*_reason_of(str(error)), str(self)) from None

    def _listed(self) -> tuple[dict[str, int], list[str]]:
        with self.asking():
            found = self.store.list_with_delimiter(self.key)
        files = {o["path"].rpartition("/")[2]: o["size"] for o in found["objects"] if o["path"] != self.key}
        return files, [key.rpartition("/")[2] for key in found["common_prefixes"] if key != self.key]


def _reason_of(text: str) -> tuple[int, str]:
    found, code = re.search(r"status code: (\d+)", text), re.search(r"<Code>(\w{1,50})</Code>", text)
    status = found[1] if found else "301" if "redirect" in text.lower() else ""
    if "/latest/" in text and not code:
        return errno.EACCES, "this host has no role. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    if status:
        answer = f"the object storage answers {status}{f' {code[1]}' if code else ''}"
        number = {"403": errno.EACCES, "404": errno.ENOENT}.get(status, errno.EIO)
        return number, f"{answer}. {_REMEDIES.get(status, 'Check that server')}"
    if "certificate" in text.lower():
        return errno.EIO, "the certificate of the object storage is not trusted. Check AWS_CA_BUNDLE"
    return errno.EIO, "the object storage gives no valid answer. Check AWS_ENDPOINT_URL and the network"


class _Download(io.RawIOBase):
    """Reads an object in one request, because rclone answers one for a range with the wrong status."""

    def __init__(self, place: ObjectPlace) -> None:
        store = _store_of(place.bucket, _variables(), streams=True)
        with place.asking():
            self._chunks = iter(store.get(place.key).stream(CHUNK_BYTES))
        self._place = place
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        if not self._rest:
            with self._place.asking():
                self._rest = memoryview(next(self._chunks, b""))
        part, self._rest = self._rest[: len(buffer)], self._rest[len(buffer) :]
        buffer[: len(part)] = part
        return len(part)
