"""Sends an RDB file to clients such as `redis-cli --rdb`, and then closes their connections.

The file is complete before its first byte is sent. So a failed export is an error reply, and a slow reader
delays no other export. It holds only the disk space of its file, which has no name by then.
"""

import asyncio
import logging
import os
from functools import partial
from typing import BinaryIO, Final, Protocol

from respraft.logs import repeatable
from respraft.resp.errors import ReplyError
from respraft.runtime.deferred import Deferred
from respraft.services.saving.dumps import FAILURES, Dumps, error_of

CLIENTS_MAX: Final = 4
PART_BYTES: Final = 128 << 10

SILENCE_S: Final = 60
"""A client that takes longer for one part is disconnected."""

KEEPALIVE_S: Final = 1.0
LOOK_S: Final = 0.005

_log: Final = logging.getLogger("respraft.server")


class Reader(Protocol):
    """A connection."""

    address: str

    @property
    def output_bytes(self) -> int: ...

    def push(self, data: bytes) -> None: ...

    def close_after_reply(self) -> None: ...

    def abort(self) -> None: ...


class Syncs:
    def __init__(self) -> None:
        self.replicas: Final[set[object]] = set()
        """They expect the writes to follow. A Redis would replace its data, and show its link as up."""
        self.only_libraries: Final[set[object]] = set()
        self._tasks: dict[object, asyncio.Task[ReplyError | None]] = {}

    def begin(self, client: Reader, dumps: Dumps, output_bytes_max: int) -> Deferred:
        """The result is an error reply, or None if the connection is to get no more."""
        if len(self._tasks) >= CLIENTS_MAX:
            raise ReplyError("BUSY", f"{CLIENTS_MAX} clients are getting an RDB file. Try again later")
        reply, part_bytes = Deferred(), min(PART_BYTES, output_bytes_max // (4 * CLIENTS_MAX))
        self._tasks[client] = task = asyncio.create_task(self._serve(client, dumps, part_bytes))
        task.add_done_callback(partial(self._ended, client, reply))
        return reply

    def forget(self, client: object) -> None:
        self.replicas.discard(client)
        self.only_libraries.discard(client)
        if client in self._tasks:
            self._tasks[client].cancel()

    def close(self) -> None:
        for task in self._tasks.values():
            task.cancel()

    def _ended(self, client: Reader, reply: Deferred, task: asyncio.Task[ReplyError | None]) -> None:
        del self._tasks[client]
        if task.cancelled():
            client.abort()
        reply.resolve(None if task.cancelled() else task.result())

    async def _serve(self, client: Reader, dumps: Dumps, part_bytes: int) -> ReplyError | None:
        keepalive = asyncio.create_task(_keep_alive(client))
        try:
            async with dumps.exported(only_libraries=client in self.only_libraries) as path:
                file = path.open("rb")
        except FAILURES as error:
            _log.error("SYNC of %s: %s", client.address, error_of(error).text, extra=repeatable("SYNC"))
            return error_of(error)
        finally:
            keepalive.cancel()
        try:
            await _send(client, file, dumps, part_bytes)
            client.close_after_reply()
        except OSError as error:
            _log.error(
                "ended the SYNC of %s: %s",
                client.address,
                error.strerror or "it reads too slowly",
                extra=repeatable("SYNC"),
            )
            client.abort()
        finally:
            await asyncio.to_thread(file.close)  # It frees the blocks.
        return None


async def _keep_alive(client: Reader) -> None:
    while True:
        await asyncio.sleep(KEEPALIVE_S)
        client.push(b"\n")


async def _send(client: Reader, file: BinaryIO, dumps: Dumps, part_bytes: int) -> None:
    client.push(b"$%d\r\n" % os.fstat(file.fileno()).st_size)
    while part := await asyncio.to_thread(file.read, part_bytes):
        client.push(part)
        async with asyncio.timeout(SILENCE_S):
            while client.output_bytes:
                dumps.check_room()
                await asyncio.sleep(LOOK_S)
