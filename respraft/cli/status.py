"""`respraft status`: the whole cluster in a table, with sentences that say what is wrong and what to do.

It asks one node for the list of members, and then each member for its status. So it also shows nodes that
only some of the other nodes can reach.
"""

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import msgspec
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from respraft.config.values import MIB, parse_address
from respraft.net.client import Connection, Server, ServerFailed, ServerRefused, ServerStopped
from respraft.server.stats.diagnosis import Verdict, judge
from respraft.server.stats.node_view import REFUSING, STOPPED, LongCommand, NodeView

GIB: Final = 1024 * MIB

SILENCE_S: Final = 3.0
"""A node that needs longer for a reply is shown as silent."""


def survey(server: Server) -> list[NodeView]:
    """Return all members. Raises ServerFailed if `server` does not answer."""
    with Connection(server, silence_s=SILENCE_S) as connection:
        reply = connection.demand("RAFT.STATUS")
        connection.demand("INFO", "raft")  # All nodes have the same users. If one refuses this, all do.
    status = dict(zip(reply[::2], reply[1::2], strict=True))
    members = [dict(zip(each[::2], each[1::2], strict=True)) for each in status[b"members"]]
    if not members:
        raise ServerFailed(
            f"the node at {server.address} belongs to no cluster yet. RAFT.EVENTS says what it waits for"
        )
    with ThreadPoolExecutor(len(members)) as threads:
        return list(threads.map(lambda member: _ask(server, member), members))


def survey_any(servers: Sequence[Server]) -> list[NodeView]:
    """Ask one server after the other until one of them answers. Raises the last ServerFailed if none does."""
    for server in servers[:-1]:
        with suppress(ServerFailed):
            return survey(server)
    return survey(servers[-1])


def _at(server: Server, address: str) -> Server:
    """Return another node. The login is the same for all nodes."""
    host, port = parse_address(address)
    return msgspec.structs.replace(server, host=host, port=port)


def _ask(server: Server, member: dict[bytes, Any]) -> NodeView:
    """Ask a member for its own view."""
    address = member[b"client"].decode()
    silent = NodeView(id=member[b"id"], address=address, voter=bool(member[b"voter"]))
    try:
        with Connection(_at(server, address), silence_s=SILENCE_S) as connection:
            begin_s, begin_ns = time.monotonic(), time.time_ns()
            reply = connection.demand("INFO", "server", "raft")
            took_s = time.monotonic() - begin_s
    except ServerStopped:
        return replace(silent, state=STOPPED)
    except ServerRefused:
        return replace(silent, state=REFUSING)
    except ServerFailed:
        return silent
    lines = [line.partition(":") for line in reply.decode().splitlines() if ":" in line]
    info = {name: value for name, _, value in lines}
    number: Callable[[str], int] = lambda name: int(info.get(f"raft_{name}") or 0)  # noqa: E731
    others = [name for name in info if name.startswith("raft_node") and name[9:].isdigit()]
    return NodeView(
        id=silent.id,
        address=address,
        voter=silent.voter,
        state=info["raft_state"],
        role=info.get("raft_role", ""),
        leader=number("leader_id"),
        last_index=number("current_index"),
        applied_index=number("last_applied_index"),
        fsync_ms=number("fsync_recent_microseconds") / 1000,
        clock_ms=number("clock_ms") - begin_ns // 1_000_000,
        disk_free_bytes=number("disk_free_bytes"),
        disk_full=info.get("raft_disk_full") == "yes",
        data_differs=info.get("raft_data_differs") == "yes",
        unloadable_items=number("unloadable_items"),
        reply_ms=took_s * 1000,
        version=info.get("respraft_version", ""),
        peers_down=tuple(int(name[9:]) for name in others if "state=disconnected" in info[name]),
        long_commands=tuple(
            _long_command(info[name]) for name in info if name.startswith("raft_long_command")
        ),
    )


def _long_command(line: str) -> LongCommand:
    fields = dict(field.split("=", 1) for field in line.split(","))
    return LongCommand(fields["kind"], fields["name"], int(fields["age_ms"]))


def table_of(nodes: Sequence[NodeView]) -> Table:
    """Return the members as a table. It fits into 80 columns with IPv4 addresses."""
    table = Table(box=None, pad_edge=False)
    for column in ("node", "address", "state"):
        table.add_column(column, no_wrap=True)
    for column in ("behind", "write", "disk free", "reply"):  # No write lately: empty.
        table.add_column(column, justify="right", no_wrap=True)
    last_index = max(node.last_index for node in nodes)
    for node in nodes:
        row = [str(node.id), node.address, f"[{'green' if node.takes_part else 'red'}]{node.summary}[/]"]
        if node.answers:
            row += [
                str(last_index - node.applied_index),
                f"{node.fsync_ms:.1f} ms" if node.fsync_ms else "",
                f"{node.disk_free_bytes / GIB:.1f} GiB",
                f"{node.reply_ms:.0f} ms",
            ]
        table.add_row(*row)
    return table


def picture(nodes: Sequence[NodeView], verdict: Verdict) -> Group:
    """Return what the operator sees: first what is wrong and what to do, then the details."""
    colour = "red" if not verdict.works else "yellow" if verdict.findings else "green"
    findings = Table(box=None, pad_edge=False, show_header=False)
    for finding in (*verdict.findings, *verdict.notes):
        findings.add_row("-", Text(finding))
    said: list[RenderableType] = ["", findings] if findings.row_count else []
    return Group(f"[{colour}]{verdict.headline}[/]", *said, "", table_of(nodes))


def show(server: Server, *, watch_s: float = 0.0) -> int:
    """Print the cluster, once or until Ctrl-C. Return 0 if it works and nothing is wrong."""
    console = Console(highlight=False)
    if not watch_s:
        nodes = survey(server)
        verdict = judge(nodes)
        console.print(picture(nodes, verdict))
        return 0 if verdict.works and not verdict.findings else 1
    servers = [server]  # Others can answer when the first one has died.
    with Live(console=console, auto_refresh=False) as live:
        while True:
            try:
                nodes = survey_any(servers)
                servers = [server, *(_at(server, node.address) for node in nodes)]
                live.update(picture(nodes, judge(nodes)), refresh=True)
            except ServerFailed as error:
                live.update(Text(str(error), style="red"), refresh=True)
            time.sleep(watch_s)
