"""A cluster of real nodes inside one test (`respraft.testing.Cluster`)."""

import contextlib
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, Generic, Self

from respraft.library.async_node import AsyncNode
from respraft.library.blocking import Node
from respraft.library.configuration import Configuration, Member, reserved_port
from respraft.library.divergence import digests_of
from respraft.library.errors import Error, NotExecuted
from respraft.library.machine import Machine
from respraft.library.variables import M
from respraft.raft.message import NodeId

HOST: Final = "127.0.0.1"

PATIENCE_S: Final = 30.0
"""The default timeout of calls, and of all waits. The host of a test may be busy."""

LOOK_S: Final = 0.01


class _UnknownAsyncNode(AsyncNode[M]):
    """A node at a port that nobody else knows. So it need not wait for former peers to dial it."""

    async def _is_sought(self, *_: object) -> bool:
        return False


class _UnknownNode(Node[M]):
    _ASYNC = _UnknownAsyncNode


class Cluster(Generic[M]):
    """Real nodes in this process, on free ports, with a temporary directory. Their ids begin at 1.

    `with Cluster(Bank) as cluster` starts them, and waits for a leader. `cluster[1]` is a `Node`, and
    iteration yields those that run.
    """

    def __init__(self, machine: Callable[[], M], size: int = 3, **settings: Any) -> None:
        """Prepare the nodes.

        Args:
            machine: The class of the state machine, or another function that returns a new one.
            size: The number of nodes.
            settings: Fields of `Configuration`, for all nodes. `timeout_s` is 30 unless you set it.
        """
        if size < 1 or not callable(machine):
            raise TypeError("a cluster takes the class of a state machine, and a size of 1 or more")
        self._ids = range(1, size + 1)
        self._machines: dict[NodeId, Callable[[], Machine]] = dict.fromkeys(self._ids, machine)
        self._settings = {each: {"timeout_s": PATIENCE_S, **settings} for each in self._ids}
        self._nodes: dict[NodeId, Node[Any]] = {}
        self._running: set[NodeId] = set()
        self._members: list[Member] = []
        self._opened = contextlib.ExitStack()

    def __enter__(self) -> Self:
        try:
            self._directory = Path(
                self._opened.enter_context(tempfile.TemporaryDirectory(prefix="respraft-"))
            )
            self._members = [Member(each, self._address(), self._address()) for each in self._ids]
            for node_id in self._ids:
                self._opened.callback(self.stop, node_id)
                self._start(node_id)
            self._settle()
        except BaseException:
            self._opened.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._opened.close()

    def __getitem__(self, node_id: NodeId) -> Node[M]:
        if node_id not in self._nodes:
            raise KeyError(f"the ids of the nodes are 1 to {len(self._ids)}, inside `with Cluster(...)`")
        return self._nodes[node_id]

    def __iter__(self) -> Iterator[Node[M]]:
        return iter([self._nodes[each] for each in sorted(self._running)])

    @property
    def addresses(self) -> list[str]:
        """The client addresses of the nodes, for a `Client`."""
        return [each.client for each in self._members]

    def leader(self) -> NodeId:
        """Wait until the running nodes agree on a leader among them, and return its id."""

        def agreed() -> NodeId | None:
            leaders = {node.leader() for node in self._working()}
            return leaders.pop() if len(leaders) == 1 and leaders <= self._running else None

        return _awaited(agreed, "the nodes agree on no leader")  # type: ignore[no-any-return]

    def stop(self, node_id: NodeId) -> None:
        """Stop a node, if it runs."""
        if node_id in self._running:
            self._running.remove(node_id)
            self._nodes[node_id].stop()

    def restart(self, node_id: NodeId, machine: Callable[[], Machine] | None = None, **settings: Any) -> None:
        """Stop a node if it runs, and start it with a new state machine. `cluster[node_id]` is a new object.

        If a majority runs, wait until all have caught up, and an upgrade that is due has happened.

        Args:
            node_id: The node.
            machine: Its code from now on. None: the same as before.
            settings: Fields of `Configuration` that change for this node.

        Raises:
            StartRefused: This code cannot use the node's state.
        """
        self[node_id].stop()
        self._running.discard(node_id)
        self._machines[node_id] = machine or self._machines[node_id]
        self._settings[node_id] |= settings
        self._start(node_id)
        self._settle()

    def assert_same(self) -> None:
        """Raise AssertionError unless all running nodes have the same state after the same entry.

        It waits while a node copies the leader's state. It leaves out attributes that the code of some node
        does not have. Call it while nothing is written.
        """
        self.leader()

        def states() -> dict[NodeId, tuple[int, frozenset[str], dict[str, bytes]]] | None:
            with contextlib.suppress(NotExecuted):
                found = {
                    each: self._nodes[each]._wait_for(_state_of(self._nodes[each])) for each in self._running
                }
                return found if len({index for index, _, _ in found.values()}) == 1 else None
            return None

        (first, (_, _, right)), *others = found = sorted(
            _awaited(states, "the nodes do not catch up").items()
        )
        initial = [names for _, (_, names, _) in found]
        of_some = frozenset.union(*initial) - frozenset.intersection(*initial)
        for node_id, (index, _, own) in others:
            if names := sorted(name for name in {*right, *own} - of_some if right.get(name) != own.get(name)):
                raise AssertionError(
                    f"nodes {first} and {node_id} differ in {', '.join(names)} after entry {index}"
                )

    def _address(self) -> str:
        return f"{HOST}:{self._opened.enter_context(reserved_port(HOST)).getsockname()[1]}"

    def _start(self, node_id: NodeId) -> None:
        directory, settings = self._directory / str(node_id), self._settings[node_id]
        configuration = Configuration(id=node_id, directory=directory, members=self._members, **settings)
        node = _UnknownNode(self._machines[node_id](), configuration)
        node.start()
        self._nodes[node_id] = node
        self._running.add(node_id)

    def _working(self) -> list[Node[M]]:
        """Return the nodes that run and have not failed."""
        return [node for node in self if node._node._node is not None and node._node._node.failure is None]

    def _settle(self) -> None:
        def is_settled() -> bool:
            nodes = self._working()
            with contextlib.suppress(Error):
                return 2 * len(nodes) <= len(self._ids) or all(
                    node._wait_for(_has_caught_up(node, len(nodes) - 1)) for node in nodes
                )
            return False

        _awaited(is_settled, "the nodes do not catch up")


async def _has_caught_up(node: Node[Any], peers: int) -> bool:
    await node._node._pass_barrier()
    return node._node._agreement.is_settled(peers)


async def _state_of(node: Node[Any]) -> tuple[int, frozenset[str], dict[str, bytes]]:
    await node._node._pass_barrier()
    inner = node._node._running()
    return inner.replica.applied_index, inner.machine.fresh.names, digests_of(inner.machine)


def _awaited(look: Callable[[], Any], failure: str) -> Any:
    until_s = time.monotonic() + PATIENCE_S
    while not (found := look()):
        if time.monotonic() > until_s:
            raise AssertionError(f"{failure} within {PATIENCE_S:g} s")
        time.sleep(LOOK_S)
    return found
