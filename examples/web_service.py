"""A FastAPI service for reminders, with many workers and one scheduler.

Each host runs one node, in a process of its own. The leader among them runs the scheduler. The workers have
no state, and call the nodes with an AsyncClient. Run each line in its own terminal:

    .venv/bin/python examples/web_service.py 1
    .venv/bin/python examples/web_service.py 2
    .venv/bin/python examples/web_service.py 3
    .venv/bin/uvicorn examples.web_service:app --workers 4
    curl -X PUT '127.0.0.1:8000/reminders/tea?text=ready&delay_s=5'

Or start the workers with `gunicorn examples.web_service:app --preload -w 4 -k uvicorn.workers.UvicornWorker`.
On several hosts, set NODES, NODES_PASSWORD and NODES_SECRET for all processes.
"""

import asyncio
import contextlib
import itertools
import logging
import os
import signal
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Annotated

from fastapi import FastAPI, Query, Request
from fastapi.responses import JSONResponse

import respraft

# The addresses for the workers, in the order of the nodes' ids. Each node's peer port is 100 higher.
NODES = os.environ.get("NODES", "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003").split(",")
PASSWORD = os.environ.get("NODES_PASSWORD", "")

log = logging.getLogger("reminders")

# -- The state, on every node ---------------------------------------------------------------------------


class Unknown(respraft.CommandError):
    """No reminder with this name is waiting."""


@dataclass
class Reminder:
    name: str
    text: str
    due_ms: int


class Reminders(respraft.Machine):
    def __init__(self) -> None:
        self.waiting: dict[str, Reminder] = {}

    @respraft.write
    def put(self, context: respraft.Context, name: str, text: str, delay_s: int) -> Reminder:
        self.waiting[name] = Reminder(name, text, context.time_ms + 1000 * delay_s)
        return self.waiting[name]

    @respraft.write
    def finish(self, context: respraft.Context, reminder: Reminder) -> None:
        if self.waiting.get(reminder.name) == reminder:  # Otherwise it was replaced meanwhile.
            del self.waiting[reminder.name]

    @respraft.read
    def get(self, context: respraft.Context, name: str) -> Reminder:
        if name not in self.waiting:
            raise Unknown(f"no reminder {name} is waiting")
        return self.waiting[name]

    @respraft.read
    def due(self, context: respraft.Context) -> list[Reminder]:
        """Look at all reminders. With many thousands, keep them in a heap."""
        due = (each for each in self.waiting.values() if each.due_ms <= context.time_ms)
        return list(itertools.islice(due, 100))


# -- The workers ----------------------------------------------------------------------------------------

reminders = respraft.AsyncClient(Reminders, NODES, password=PASSWORD)  # Each worker connects by itself.


@contextlib.asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with reminders:
        yield


app = FastAPI(lifespan=lifespan)


@app.put("/reminders/{name}")
async def put(name: str, text: str, delay_s: Annotated[int, Query(ge=0, le=10**9)] = 0) -> Reminder:
    return await reminders.call(Reminders.put, name, text, delay_s)


@app.get("/reminders/{name}")
async def get(name: str) -> Reminder:
    return await reminders.call(Reminders.get, name)


@app.exception_handler(respraft.Error)
async def failed(request: Request, error: respraft.Error) -> JSONResponse:
    match error:
        case Unknown():
            return JSONResponse({"detail": str(error)}, 404)
        case respraft.NotExecuted():
            return JSONResponse({"detail": "nothing was changed; try again"}, 503)
        case respraft.OutcomeUnknown() | respraft.ReplyLost():
            return JSONResponse({"detail": "the reminder may have been stored"}, 504)
    raise error


# -- The node and the scheduler -------------------------------------------------------------------------


async def schedule(node: respraft.AsyncNode[Reminders]) -> None:
    """Send reminders whenever this node leads. Each is sent at least once."""
    while True:
        try:
            async with node.leading() as lead:  # It is cancelled when the leadership ends.
                log.info("the scheduler begins with token %d", lead.token)
                async for due in node.watch(Reminders.due):  # It also looks once a second.
                    for reminder in due:
                        log.info("reminder %s with token %d: %s", reminder.name, lead.token, reminder.text)
                        await node.call(Reminders.finish, reminder)
            log.info("the scheduler ends")
        except (respraft.NotExecuted, respraft.OutcomeUnknown, respraft.ReplyLost) as error:
            log.warning("the scheduler ends: %s", error)
            await asyncio.sleep(1)


def member(node_id: int, address: str) -> respraft.Member:
    host, _, port = address.rpartition(":")
    return respraft.Member(node_id, peer=f"{host}:{int(port) + 100}", client=address)


async def main(node_id: int, directory: str = "data") -> None:
    configuration = respraft.Configuration(
        id=node_id,
        directory=f"{directory}/reminders-{node_id}",
        members=[member(i, address) for i, address in enumerate(NODES, start=1)],
        secret=os.environ.get("NODES_SECRET", ""),
        client_password=PASSWORD,
    )
    async with respraft.AsyncNode(Reminders(), configuration) as node:
        scheduler = asyncio.create_task(schedule(node))
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, scheduler.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await scheduler


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(main(int(sys.argv[1]), *sys.argv[2:]))
