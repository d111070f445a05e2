"""A node of a cluster in your own program without asyncio.

    with respraft.Node(Bank(), respraft.Configuration(id=1, directory="data/1", members=members)) as node:
        print(node.call(Bank.add, "ada", 5))

It runs an AsyncNode on another thread. Any thread may call its methods, also several threads at the same
time. Each call waits for its result.
"""

import asyncio
import contextlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine, Generator, Iterator, Sequence
from types import TracebackType
from typing import Any, ClassVar, Concatenate, Generic, Self

import uvloop

from respraft.library.async_node import CHANGE_S, AsyncNode
from respraft.library.configuration import Configuration, Member
from respraft.library.errors import OutcomeUnknown, Stopped
from respraft.library.inspection import Entry, Status
from respraft.library.machine import Context
from respraft.library.variables import M, P, R
from respraft.library.waiting import Lead, Watch, end
from respraft.raft.message import Index, NodeId
from respraft.storage.interface import LogStore


class Node(Generic[M]):
    """A node of a cluster. See `AsyncNode` for the arguments and errors of its methods.

    They raise RuntimeError where no answer could come: in a forked process, and in a method of the state
    machine. A node does not start under gevent or eventlet. In all these places, use `Client`.
    """

    _ASYNC: ClassVar[type[AsyncNode[Any]]] = AsyncNode

    def __init__(
        self, machine: M, configuration: Configuration, *, log_store: LogStore | None = None
    ) -> None:
        """Prepare a node. It does nothing before `start`."""
        self._node: AsyncNode[M] = self._ASYNC(machine, configuration, log_store=log_store)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._loop_lock = threading.RLock()  # No call may begin while the loop ends.
        self._thread: threading.Thread | None = None
        self._stopping = threading.RLock()  # A signal handler may stop the node, too.
        self._is_cut_short = False  # `stop` was interrupted, as by a signal, before it had ended the calls.
        self._pid = 0
        self._of_thread = threading.local()  # `lead`: that of the block in which the thread is.

    def start(self) -> None:
        """Open the directory, listen on the ports, and connect to the other nodes."""
        if self._thread is not None:
            raise RuntimeError("the node is running already")
        if _has_green_threads():
            raise RuntimeError(
                "a node needs real threads, but gevent or eventlet has replaced them. Run the node in a "
                "process of its own, and use respraft.Client here"
            )
        ready, self._pid = threading.Event(), os.getpid()
        self._thread = threading.Thread(target=self._run, args=(ready,), name="respraft-node", daemon=True)
        self._thread.start()
        ready.wait()
        try:
            self._wait_for(self._node.start())
        except BaseException:
            self._end_loop()
            raise

    def stop(self) -> None:
        """Finish calls in progress, flush the state and close all files. In a forked process, do nothing."""
        if self._thread is not None and self._pid == os.getpid():
            self._check_caller()
            with self._stopping:
                if self._loop is not None:
                    try:
                        self._is_cut_short = True
                        self._wait_for(self._node.stop())
                        self._is_cut_short = False
                    finally:
                        self._end_loop()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()

    def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a typed method, and return a copy of its result: `node.call(Bank.add, "ada", 5)`."""
        return Calls(self, None, stale=False).call(method, *args, **kwargs)

    def watch(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Generator[R]:
        """Yield the result of a typed read, and then each changed one.

        In a block of `leading`, the iteration ends with the leadership.
        """
        return Calls(self, None, stale=False).watch(method, *args, **kwargs)

    def using(self, *, timeout: float | None = None, stale: bool = False) -> Calls[M]:
        """Return an object whose `call` and `watch` have options: `node.using(timeout=1).call(...)`."""
        return Calls(self, timeout, stale=stale)

    @contextlib.contextmanager
    def leading(self) -> Iterator[Lead]:
        """Wait until this node leads: `with node.leading() as lead`. The block must check `lead.active`."""
        lead = self._wait_for(self._node._waits.next_lead(), cancels=True)
        outer, self._of_thread.lead = getattr(self._of_thread, "lead", None), lead
        try:
            yield lead
        finally:
            self._of_thread.lead = outer
            end(lead)
            with contextlib.suppress(Stopped, OutcomeUnknown):
                self._call(lambda: self._node._waits.end_lead(lead))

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

    def discard_state(self, timeout: float = CHANGE_S) -> None:
        """Replace the state of this node by a copy of the leader's."""
        self._wait_for(self._node.discard_state(timeout))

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
            loop = self._loop = runner.get_loop()
            loop.call_soon(ready.set)
            while True:
                # If the state machine raises one of these, the node has failed. Its callers must hear of
                # that.
                with contextlib.suppress(SystemExit, KeyboardInterrupt):
                    loop.run_forever()
                    break

    def _end_loop(self) -> None:
        with self._loop_lock:
            loop, self._loop = self._loop, None
        if loop is not None and self._thread is not None:
            loop.call_soon_threadsafe(loop.stop)
            self._thread.join()
            self._thread = None

    def _check_caller(self) -> None:
        if self._thread is not None and self._pid != os.getpid():
            raise RuntimeError(
                "the node runs in the process from which this one was forked, so it could never answer here. "
                "Give it a client address, and use respraft.Client"
            )
        if threading.current_thread() is self._thread:
            raise RuntimeError(
                "the node was called on its own thread, as from a method of the state machine, so it could "
                "never answer. Such a method may use only the state, its arguments and the context"
            )

    def _wait_for(self, coroutine: Coroutine[Any, Any, R], *, cancels: bool = False) -> R:
        """Run a coroutine on the loop. `cancels`: it ends if this thread is interrupted."""

        def begin() -> None:
            tasks.append(loop.create_task(coroutine))
            tasks[0].add_done_callback(lambda _: done.release())

        # A bare lock costs much less than a future of `concurrent.futures`.
        tasks: list[asyncio.Task[R]] = []
        done = threading.Lock()
        done.acquire()
        try:
            self._check_caller()
            with self._loop_lock:
                if self._loop is None:
                    raise Stopped("the node is not running")
                loop = self._loop
                loop.call_soon_threadsafe(begin)
        except RuntimeError, Stopped:
            coroutine.close()
            raise
        try:
            done.acquire()
        except BaseException:
            with self._loop_lock:
                if cancels and self._loop is loop:
                    loop.call_soon_threadsafe(lambda: tasks[0].cancel())  # noqa: PLW0108 (`begin` is first)
            raise
        if tasks[0].cancelled():  # A whole `stop` has ended all calls that had begun.
            if self._is_cut_short and not cancels:
                raise OutcomeUnknown("the node was stopped before it had the reply")
            raise Stopped("the node was stopped before the call began")
        return tasks[0].result()

    def _call(self, function: Callable[[], R]) -> R:
        async def call() -> R:
            return function()

        return self._wait_for(call())


class Calls(Generic[M]):
    """What `Node.using` returns."""

    def __init__(self, node: Node[M], timeout: float | None, *, stale: bool) -> None:
        self._outer = node
        self._node = node._node
        self._timeout = timeout
        self._stale = stale

    def call(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """See `Node.call`."""
        found = self._node._methods.find(method)
        calling = self._node._call(found, found.pack(args, kwargs), self._timeout, stale=self._stale)
        return self._outer._wait_for(calling)  # type: ignore[no-any-return]

    def watch(
        self, method: Callable[Concatenate[M, Context, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Generator[R]:
        """See `Node.watch`."""
        found = self._node._methods.find(method)
        watch, lead = Watch(found, found.pack(args, kwargs)), getattr(self._outer._of_thread, "lead", None)

        def results() -> Generator[R]:
            while lead is None or lead.active:
                waiting = self._node._waits.next_result(watch, self._timeout, stale=self._stale, lead=lead)
                yield from self._outer._wait_for(waiting, cancels=True)

        return results()


def _has_green_threads() -> bool:
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    by_gevent = gevent is not None and gevent.is_module_patched("threading")
    return by_gevent or (eventlet is not None and eventlet.is_monkey_patched("thread"))
