"""Normal clients that measure how long they wait for replies.

Three clients of each server send a GET, a SET and a PING every few milliseconds. Besides them a new client
connects to each server again and again, and asks for a PONG. All of them run in a process of their own.
"""

import asyncio
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Final

from tests.integration.ports import LOOPBACK
from tests.overload.senders import command

PERIOD_S: Final = 0.01
CONNECT_PERIOD_S: Final = 0.1

NOTHING: Final = "nothing"
"""What `_doze` asks for."""

Sample = tuple[str, float, float]
"""What was asked, when (monotonic), and how long the reply took in seconds."""

_REQUESTS: Final = {
    "GET": command(b"GET", b"probe"),
    "SET": command(b"SET", b"probe", b"value"),
    "PING": command(b"PING"),
}


def measure(ports: Sequence[int], control: Connection) -> None:
    """Measure until something comes over `control`, then send the samples back."""
    control.send(asyncio.run(_measure(ports, control)))


async def _measure(ports: Sequence[int], control: Connection) -> list[Sample]:
    samples: list[Sample] = []
    under_way: dict[object, tuple[str, float]] = {}
    tasks = [
        asyncio.create_task(_ask(port, kind, samples, under_way)) for port in ports for kind in _REQUESTS
    ]
    tasks += [asyncio.create_task(_connect(port, samples, under_way)) for port in ports]
    tasks.append(asyncio.create_task(_doze(samples)))
    control.send("measuring")
    await asyncio.to_thread(control.recv)
    # Who still waits has waited at least so long.
    now_s = time.monotonic()
    samples += [(kind, began_s, now_s - began_s) for kind, began_s in under_way.values()]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return samples


async def _ask(
    port: int, kind: str, samples: list[Sample], under_way: dict[object, tuple[str, float]]
) -> None:
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    while True:
        began_s = time.monotonic()
        under_way[writer] = (kind, began_s)
        writer.write(_REQUESTS[kind])
        line = await reader.readline()
        if line.startswith(b"$") and line != b"$-1\r\n":
            await reader.readline()
        if line.startswith(b"-") or not line:
            kind_now = f"error: {line.decode()[:60].strip() or 'closed'}"
        else:
            kind_now = kind
        del under_way[writer]
        samples.append((kind_now, began_s, time.monotonic() - began_s))
        if not line:
            return
        await asyncio.sleep(PERIOD_S)


async def _connect(port: int, samples: list[Sample], under_way: dict[object, tuple[str, float]]) -> None:
    while True:
        began_s = time.monotonic()
        token = object()
        under_way[token] = ("new client", began_s)
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(_REQUESTS["PING"])
        await reader.readline()
        writer.close()
        del under_way[token]
        samples.append(("new client", began_s, time.monotonic() - began_s))
        await asyncio.sleep(CONNECT_PERIOD_S)


async def _doze(samples: list[Sample]) -> None:
    """Measure how late this process itself is: on a busy machine it waits for a processor as well."""
    while True:
        began_s = time.monotonic()
        await asyncio.sleep(PERIOD_S)
        samples.append((NOTHING, began_s, time.monotonic() - began_s - PERIOD_S))
