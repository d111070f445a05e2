"""A node of a cluster in your own program without asyncio.

    with respraft.Node(Counter(), respraft.Configuration(id=1, directory="data/1", members=members)) as node:
        print(node.write(b"5"))
        print(node.read(b"value"))

It runs an AsyncNode on another thread. Any thread may call its methods, also several threads at the same
time. Each call waits for its result.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import CancelledError
from types import TracebackType
from typing import Any, Self, TypeVar

import uvloop

from respraft.library.async_node import CHANGE_S, AsyncNode
from respraft.library.configuration import Configuration, Member
from respraft.library.errors import Stopped
from respraft.library.inspection import Entry, Status
from respraft.library.machine import Machine
from respraft.raft.message import Index, NodeId
from respraft.storage.interface import LogStore

T = TypeVar("T")


class Node:
    """A node of a cluster. See `AsyncNode` for the arguments and errors of its methods."""

    def __init__(
        self, machine: Machine, configuration: Configuration, *, log_store: LogStore | None = None
    ) -> None:
        """Prepare a node. It does nothing before `start`."""
        self._node = AsyncNode(machine, configuration, log_store=log_store)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._loop_lock = threading.Lock()  # No call may begin while the loop ends.
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Open the directory, listen on the ports, and connect to the other nodes."""
        if self._thread is not None:
            raise RuntimeError("the node is running already")
        ready = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(ready,), name="respraft-node", daemon=True)
        self._thread.start()
        ready.wait()
        try:
            self._wait_for(self._node.start())
        except BaseException:
            self._end_loop()
            raise

    def stop(self) -> None:
        """Finish calls in progress, flush the state and close all files."""
        if self._thread is not None:
            try:
                self._wait_for(self._node.stop())
            finally:
                self._end_loop()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()

    def write(self, command: bytes, timeout: float | None = None) -> Any:
        """Execute a command once on every node. Return what `apply` of the state machine returned."""
        return self._wait_for(self._node.write(command, timeout))

    def read(self, query: bytes, timeout: float | None = None, *, stale: bool = False) -> Any:
        """Return what `Machine.read` returns. The state contains all writes acknowledged before."""
        return self._wait_for(self._node.read(query, timeout, stale=stale))

    def transfer_leadership(self, to: NodeId | None = None) -> None:
        """Make another node the leader: `to`, or the one with the most complete log."""
        self._wait_for(self._node.transfer_leadership(to))

    def set_members(self, members: Sequence[Member], timeout: float = CHANGE_S) -> None:
        """Replace the members of the cluster, in one change."""
        self._wait_for(self._node.set_members(members, timeout))

    def leader(self) -> NodeId | None:
        """Return the id of the leader, or None if this node knows no leader."""
        return self._call(self._node.leader)

    def status(self) -> Status:
        """Return the status of this node and its cluster."""
        return self._call(self._node.status)

    def entry(self, index: Index) -> Entry:
        """Return a committed entry of the log."""
        return self._call(lambda: self._node.entry(index))

    def _run(self, ready: threading.Event) -> None:
        """Run the event loop on the thread."""
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            self._loop = runner.get_loop()
            self._loop.call_soon(ready.set)
            self._loop.run_forever()

    def _end_loop(self) -> None:
        assert self._thread is not None, "it was started"
        with self._loop_lock:
            loop, self._loop = self._loop, None
        assert loop is not None, "it was started"
        loop.call_soon_threadsafe(loop.stop)
        self._thread.join()
        self._thread = None

    def _wait_for(self, coroutine: Coroutine[Any, Any, T]) -> T:
        with self._loop_lock:
            if self._loop is None:
                coroutine.close()
                raise Stopped("the node is not running")
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return future.result()
        except CancelledError:
            # `stop` has ended all calls that had begun.
            raise Stopped("the node was stopped before the call began") from None

    def _call(self, function: Callable[[], T]) -> T:
        async def call() -> T:
            return function()

        return self._wait_for(call())
