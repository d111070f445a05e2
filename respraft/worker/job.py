"""What a worker process does: it runs one job on a copy of the state.

worker -> node    its process id
node -> worker    `Request`; then the cleared ranges and the blocks of the buffered changes; then None
worker -> node    `Finished` or `Failed`
"""

import os
import socket
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from respraft.storage.dead_rows import Sample
from respraft.storage.interface import StorageFailed
from respraft.storage.pacing import hurry_until
from respraft.storage.state_batches import Step
from respraft.storage.state_copy import CopyStateStore
from respraft.storage.state_interface import StateStore
from respraft.worker.channel import Channel


@dataclass(frozen=True, slots=True)
class Request:
    job: Callable[[StateStore], Any]
    checkpoint: Path
    block_cache_bytes: int
    table_file: Path | None
    """Where to save the changes. None: they are dropped."""


@dataclass(frozen=True, slots=True)
class Finished:
    result: Any
    has_table_file: bool
    cleared: list[tuple[bytes, bytes]]
    samples: list[Sample]


@dataclass(frozen=True, slots=True)
class Failed:
    reason: str
    out_of_memory: bool


def send_request(channel: Channel, request: Request, buffered: Step | None) -> None:
    """Runs in the node. The copy gets the changes `buffered` before the job begins."""
    channel.send(request)
    channel.send(() if buffered is None else buffered.cleared)
    for block in () if buffered is None else buffered.rows:
        channel.send(block)
    channel.send(None)


def work(connection: socket.socket) -> None:
    """Runs in the worker."""
    channel = Channel(connection, shares_gil=False)
    channel.send(os.getpid())
    hurry_until(Future())  # There is no other thread to give way to.
    try:
        outcome: Finished | Failed = _run(channel)
    except StorageFailed as error:
        outcome = Failed(str(error), out_of_memory=False)
    except Exception as error:
        outcome = Failed(traceback.format_exc(), isinstance(error, MemoryError))
    channel.send(outcome)


def _run(channel: Channel) -> Finished:
    request: Request = channel.receive()
    cleared = channel.receive()
    blocks = list(iter(channel.receive, None))  # All of them, so that the node reads a failure.
    copy = CopyStateStore(request.checkpoint, block_cache_bytes=request.block_cache_bytes)
    copy.write_down(Step(iter(blocks), cleared, 0, 0))
    blocks.clear()
    result = request.job(copy)
    if request.table_file is None:
        return Finished(result, False, [], [])
    return Finished(result, copy.save(request.table_file), copy.cleared, copy.samples())
