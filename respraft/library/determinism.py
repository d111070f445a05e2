"""Finds the first call of a scenario that is not deterministic (`respraft.testing.check_machine`).

It records the calls on one real node. Then processes replay them (`replay.py`), each in other surroundings.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial, reduce
from typing import Any, Final

import msgspec

from respraft.library import replay
from respraft.library.blocking import Node
from respraft.library.local_cluster import Cluster
from respraft.library.replay import Recorded, Seen, Task
from respraft.library.variables import M

SURROUNDINGS: Final = (
    ("0", 0.0, "UTC", False),
    ("1", 400 * 86_400 + 4321.5, "EAST-13", False),
    ("2", -170 * 86_400 - 30_000.25, "WEST+12", False),
    ("3", 1800.0, "UTC", False),
    ("0", 0.0, "UTC", True),
)
"""Hash seed, offset of the clocks, time zone, and whether a snapshot is restored after each write."""

SHOWN_CHARACTERS_MAX: Final = 200


def check_machine(machine: type[M], scenario: Callable[[Node[M]], object]) -> None:
    """Raise AssertionError with the first call of a scenario that could make nodes differ.

    The calls are replayed in processes with other hash seeds and clocks, once with a snapshot and a restore
    after each write. The check also names a read or a refusal that changes the state, and a write after which
    no snapshot can be made. It knows only the calls that the scenario makes.

    Args:
        machine: A class at the top level of a module, so that other processes can import it. Its constructor
            takes no arguments.
        scenario: Gets a running node, and makes calls one after the other.
    """
    replay.leave_script_if_replaying()
    module = sys.modules.get(machine.__module__)
    file, path = getattr(module, "__file__", None), getattr(machine, "__qualname__", "").split(".")
    found: object = reduce(lambda owner, name: getattr(owner, name, None), path, module)
    if file is None or found is not machine:
        raise TypeError(
            f"other processes cannot import {machine!r}: pass a class that is defined at the top level of a "
            "file"
        )
    calls: list[Recorded] = []
    with Cluster(machine, size=1) as cluster:
        inner = cluster[1]._node._viewed()
        inner.machine.observe = lambda args, index, time_ms, is_write: calls.append(
            Recorded(list(args), index, time_ms, is_write)
        )
        scenario(cluster[1])
    if not calls:
        raise AssertionError("the scenario has made no call on the node that it got")
    task = Task(machine.__module__, file, machine.__qualname__, [str(each) for each in sys.path], calls)
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        first, *others, restored = pool.map(partial(_replayed, task), SURROUNDINGS)
    for place, own in enumerate(first):
        problem = own.problem or _difference(own, others, place, _BY_SURROUNDINGS)
        problem = problem or restored[place].problem or _difference(own, [restored], place, _BY_SNAPSHOT)
        if problem:
            name = f"call {place}, {_shown(calls[place - 1])}," if place else f"{machine.__name__}.__init__"
            raise AssertionError(f"{name} {problem}")


_BY_SURROUNDINGS: Final = (
    "is not deterministic: {} differs between processes. Use context.time_ms and context.random, sort a set "
    "before you iterate over it, and do no I/O"
)
_BY_SNAPSHOT: Final = (
    "is not deterministic: {} differs after a snapshot was restored. Keep all state in attributes that the "
    "snapshot has"
)


def _replayed(task: Task, surroundings: tuple[str, float, str, bool]) -> list[Seen]:
    seed, offset_s, zone, restores = surroundings
    ended = subprocess.run(
        [
            sys.executable,
            "-c",
            f"import sys; sys.path[:] = {task.path!r}; from {replay.__name__} import main; main()",
        ],
        input=msgspec.msgpack.encode(msgspec.structs.replace(task, offset_s=offset_s, restores=restores)),
        env={**os.environ, "PYTHONHASHSEED": seed, "TZ": zone},
        capture_output=True,
        check=False,
    )
    if ended.returncode:
        raise AssertionError(
            f"a process could not replay the calls:\n{ended.stderr.decode(errors='replace')}"
        )
    return msgspec.msgpack.decode(ended.stdout, type=list[Seen])


def _difference(own: Seen, replays: list[list[Seen]], place: int, text: str) -> str:
    for other in [each[place] for each in replays]:
        names = sorted(
            name for name in {*own.state, *other.state} if own.state.get(name) != other.state.get(name)
        )
        if other.problem or names or own.outcome != other.outcome:
            return other.problem or text.format(", ".join(names) or "its result")
    return ""


def _shown(call: Recorded) -> str:
    name, *words = call.args
    if not name:
        text = f"{'write' if call.is_write else 'read'}({words[0]!r})"
    elif len(words) == 3 and name.startswith(b"RAFT."):
        values: dict[str, Any] = msgspec.msgpack.decode(words[1])
        text = f"{words[0].decode()}({', '.join(f'{key}={each!r}' for key, each in values.items())})"
    else:
        text = b" ".join(call.args).decode(errors="backslashreplace")
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}..."
