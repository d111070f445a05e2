"""`respraft status`: the whole cluster in a table, with sentences that say what is wrong and what to do."""

import re
import sys
import textwrap
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from rich.console import Console, ConsoleOptions, Group, OverflowMethod, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from respraft.cli.output import print_failure, print_json
from respraft.cli.survey import at, survey_any
from respraft.config.values import MIB
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.logs import printable
from respraft.monitoring.backup_findings import restorable_age_ms
from respraft.monitoring.diagnosis import Diagnosis, end_of_log, judge, learner_lag_s, level_of
from respraft.net.client import Server, ServerFailed
from respraft.status.node_view import NodeView

GIB: Final = 1024 * MIB

_NOT_REACHED: Final = (
    "This tool cannot reach these nodes at the addresses that they announce, as is usual in a container "
    "or through a tunnel. This status is based on what the nodes report."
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
        state = Text(printable(node.summary), "green" if node.is_ready else "red")
        row: list[str | Text] = [str(node.id), _text(node.address), state, _text(node.version)]
        if node.answers:
            row += [
                str(max(0, last_index - node.applied_index)),
                _write_time(node.fsync_ms),
                f"{node.disk_free_bytes / GIB:.1f} GiB",
                "" if node.unreached else f"{node.reply_ms:.0f} ms",
            ]
        table.add_row(*row)
    return table


def _write_time(time_ms: float) -> str:
    if not time_ms:
        return ""
    return "<0.1 ms" if time_ms < 0.1 else f"{time_ms:.1f} ms"


def picture(nodes: Sequence[NodeView], verdict: Diagnosis, overflow: OverflowMethod = "ignore") -> Group:
    """Return what the operator sees: first what is wrong and what to do, then the details."""
    colour = "red" if not verdict.works else "yellow" if verdict.findings or verdict.quarantined else "green"
    parts: list[RenderableType] = [_Paragraph(verdict.headline, overflow, style=colour)]
    if said := [str(each) for each in verdict.found]:
        parts += ["", _list_of(said, overflow)]
    parts += ["", table_of(nodes)]
    level = level_of(nodes)
    if facts := [
        each for each in (verdict.margin, f"The feature level is {level}." if level else "") if each
    ]:
        parts += ["", *facts]
    if lags := [_lag_of(nodes, node) for node in nodes if not node.voter and len(nodes) > 1]:
        parts += ["", *lags]
    if missed := [
        f"Node {each.id}: {each.unreached}." for each in nodes if each.unreached and not each.suspect
    ]:
        parts += ["", _NOT_REACHED, _list_of(missed, overflow)]
    return Group(*parts)


def _lag_of(nodes: Sequence[NodeView], node: NodeView) -> str:
    lag_s = learner_lag_s(nodes, node)
    return f"Node {node.id} is a learner. Its lag is {'unknown' if lag_s is None else f'{lag_s:.1f} s'}."


@dataclass(frozen=True, slots=True)
class _Paragraph:
    """Text that is not broken within backticks, so that its commands can be pasted."""

    text: str
    overflow: OverflowMethod
    """For a command that is longer than a line."""
    bullet: str = ""
    style: str = ""

    def __rich_console__(self, _console: Console, options: ConsoleOptions) -> Iterator[Text]:
        glued = re.sub(r"`[^`]*`", lambda found: found[0].replace(" ", "\0"), printable(self.text))
        lines = textwrap.wrap(
            glued,
            options.max_width,
            initial_indent=self.bullet,
            subsequent_indent=" " * len(self.bullet),
            break_long_words=False,
            break_on_hyphens=False,
        )
        for line in lines:
            yield Text(line.replace("\0", " "), self.style, overflow=self.overflow)


def _list_of(sentences: Sequence[str], overflow: OverflowMethod) -> Group:
    return Group(*[_Paragraph(sentence, overflow, bullet="-  ") for sentence in sentences])


def _text(text: str) -> Text:
    return Text(printable(text))


def document_of(nodes: Sequence[NodeView], verdict: Diagnosis) -> dict[str, object]:
    """Return the result of `--json`. docs/tools.md promises its fields."""
    last_index = end_of_log(nodes)
    leaders = [node.id for node in nodes if node.role == "leader" and node.takes_part]
    return {
        "healthy": _is_healthy(verdict),
        "works": verdict.works,
        "headline": verdict.headline,
        "findings": verdict.findings,
        "notes": verdict.notes,
        "details": [each.document() for each in verdict.found],
        "leader_id": max(leaders, key=[node.leader for node in nodes].count, default=None),
        "feature_level": level_of(nodes) or None,
        "survives_failures": verdict.survives,
        "restorable_age_ms": restorable_age_ms(nodes),
        "members": [_member_of(node, last_index, learner_lag_s(nodes, node)) for node in nodes],
    }


def _member_of(node: NodeView, last_index: int, lag_s: float | None) -> dict[str, object]:
    reported = {
        "role": node.role,
        "ready": node.is_ready,
        "leader_id": node.leader or None,
        "version": node.version,
        "last_index": node.last_index,
        "applied_index": node.applied_index,
        "behind": max(0, last_index - node.applied_index),
        "fsync_ms": round(node.fsync_ms, 3) or None,
        "disk_free_bytes": node.disk_free_bytes,
        "reply_ms": None if node.unreached else round(node.reply_ms, 3),
    }
    return {
        "id": node.id,
        "client": node.address,
        "voter": node.voter,
        "state": node.state,
        "unreached": node.unreached or None,
        "lag_seconds": lag_s,
        **(reported if node.answers else dict.fromkeys(reported)),
    }


def _is_healthy(verdict: Diagnosis) -> bool:
    return verdict.works and not verdict.findings


def show(servers: Sequence[Server], *, as_json: bool) -> int:
    """Print the cluster. Return 0 if it works and nothing is wrong."""
    nodes = survey_any(servers, partial(print, file=sys.stderr if as_json else sys.stdout))
    verdict = judge(nodes)
    if as_json:
        print_json(document_of(nodes, verdict))
    else:
        Console(highlight=False).print(picture(nodes, verdict), crop=False)
    return EXIT_OK if _is_healthy(verdict) else EXIT_FAILED


def watch(servers: Sequence[Server], pause_s: float, *, as_json: bool) -> None:
    """Print the cluster again and again, until Ctrl-C. In JSON, each time is one line."""
    if as_json:
        for found in _surveys(servers, pause_s):
            if isinstance(found, ServerFailed):
                print_failure(str(found), EXIT_FAILED)
            else:
                print_json(document_of(found, judge(found)))
        return
    with Live(console=Console(highlight=False), auto_refresh=False) as live:
        for found in _surveys(servers, pause_s):
            if isinstance(found, ServerFailed):
                live.update(Text(printable(str(found)), style="red"), refresh=True)
            else:
                live.update(picture(found, judge(found), "fold"), refresh=True)  # It cuts longer lines.


def _surveys(named: Sequence[Server], pause_s: float) -> Iterator[list[NodeView] | ServerFailed]:
    found: list[Server] = []  # They can answer when the named ones have died.
    while True:
        try:
            nodes = survey_any([*named, *found])
        except ServerFailed as error:
            yield error
        else:
            reached = [node.address for node in nodes if node.answers and not node.unreached]
            known = {server.address for server in named}
            found = [at(named[0], address) for address in reached if address not in known]
            yield nodes
        time.sleep(pause_s)
