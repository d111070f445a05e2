"""`respraft status`: the whole cluster in a table, with sentences that say what is wrong and what to do."""

import time
from collections.abc import Sequence
from typing import Final

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from respraft.cli.survey import at, survey, survey_any
from respraft.config.values import MIB
from respraft.net.client import Server, ServerFailed
from respraft.server.stats.diagnosis import Verdict, end_of_log, judge, level_of
from respraft.server.stats.node_view import NodeView

GIB: Final = 1024 * MIB

_NOT_REACHED: Final = (
    "This tool cannot reach these nodes at the addresses that they announce, as is usual through a tunnel. "
    "The verdict rests on what the nodes report."
)


def table_of(nodes: Sequence[NodeView]) -> Table:
    """Return the members as a table. It fits into 80 columns with IPv4 addresses."""
    table = Table(box=None, pad_edge=False, padding=(0, 1, 0, 0))
    for column in ("node", "address", "state", "version"):
        table.add_column(column, no_wrap=column != "address", overflow="fold")
    for column in ("behind", "write", "disk free", "reply"):  # No write lately: empty.
        table.add_column(column, justify="right", no_wrap=True)
    last_index = end_of_log(nodes)
    for node in nodes:
        state = Text(node.summary, "green" if node.takes_part else "red")
        row: list[str | Text] = [str(node.id), Text(node.address), state, Text(node.version)]
        if node.answers:
            row += [
                str(max(0, last_index - node.applied_index)),
                f"{node.fsync_ms:.1f} ms" if node.fsync_ms else "",
                f"{node.disk_free_bytes / GIB:.1f} GiB",
                "" if node.unreached else f"{node.reply_ms:.0f} ms",
            ]
        table.add_row(*row)
    return table


def picture(nodes: Sequence[NodeView], verdict: Verdict) -> Group:
    """Return what the operator sees: first what is wrong and what to do, then the details."""
    colour = "red" if not verdict.works else "yellow" if verdict.findings else "green"
    parts: list[RenderableType] = [f"[{colour}]{verdict.headline}[/]"]
    if said := [*verdict.findings, *verdict.notes]:
        parts += ["", _list_of(said)]
    parts += ["", table_of(nodes)]
    if level := level_of(nodes):
        parts += ["", f"The feature level is {level}."]
    if missed := [
        f"Node {each.id}: {each.unreached}." for each in nodes if each.unreached and not each.suspect
    ]:
        parts += ["", _NOT_REACHED, _list_of(missed)]
    return Group(*parts)


def _list_of(sentences: Sequence[str]) -> Table:
    table = Table(box=None, pad_edge=False, show_header=False)
    for sentence in sentences:
        table.add_row("-", Text(sentence))
    return table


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
                reached = [node for node in nodes if node.answers and not node.unreached]
                servers = [server, *(at(server, node.address) for node in reached)]
                live.update(picture(nodes, judge(nodes)), refresh=True)
            except ServerFailed as error:
                live.update(Text(str(error), style="red"), refresh=True)
            time.sleep(watch_s)
