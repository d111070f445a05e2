"""Collects the reports of all members for `respraft status`.

It asks one node for the list of members, and then each member at the address that it announces. Behind a
tunnel, such an address may lead nowhere, or to a node of another cluster. That says nothing about the member.
Then the report counts that the other nodes have of it (`services/node_reports.py`).

While a node does not answer, its watchdog is asked whether it is stuck (`watchdog/stall.py`).
"""

import contextlib
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from respraft.cli.connect import first_answer, no_member
from respraft.compat import LIVE_LEVEL_MIN, TOO_OLD
from respraft.config.values import ConfigError, parse_address
from respraft.net.client import (
    Connection,
    Server,
    ServerFailed,
    ServerRefused,
    ServerStopped,
    WrongServer,
    fields_of,
    text_of,
)
from respraft.peer.failure import Cause
from respraft.replica.membership.bootstrap import WAS_REMOVED
from respraft.status.node_view import (
    CONNECTED,
    FRESH_S,
    REFUSING,
    SILENT,
    STOPPED,
    STUCK,
    UP,
    NodeView,
)
from respraft.watchdog.stall import Stall, ask, place_of_file, places_of

SILENCE_S: Final = 3.0
"""A node that needs longer for a reply is not reached."""

POLL_S: Final = 0.2
"""Pause before the nodes are asked again for a newer report of a member that is not reached."""

WATCHDOG_S: Final = 0.25
"""How long the reply of a node is awaited before its watchdog is asked, and how long that of the watchdog."""

_decode: Final = msgspec.json.Decoder(NodeView).decode


class ServerStuck(ServerFailed):
    """The watchdog of the node says that it is stuck."""

    def __init__(self, text: str, stall: Stall) -> None:
        super().__init__(text)
        self.stall = stall


@dataclass(frozen=True, slots=True)
class _Answer:
    """What a server says."""

    server: Server
    info: Mapping[str, str]
    own: NodeView
    others: Mapping[int, NodeView]
    """Its reports of the other members."""
    asked_s: float


@dataclass(frozen=True, slots=True)
class _Miss:
    """Why an address has given no answer of its member."""

    text: str
    state: str = ""
    """What that says about the member if the address is right. "": it is not right."""
    stall: Stall | None = None


def survey(server: Server, warn: Callable[[str], None] = lambda _text: None) -> list[NodeView]:
    """Return all members, and warn if `server` was removed. Raises ServerFailed if it does not answer."""
    begin_s = time.monotonic()
    members, first = _unless_stuck(server, _ask_first)
    server = first.server
    if first.own.state == "refused" and WAS_REMOVED in first.own.unready:
        warn(
            f"Node {first.own.id} at {server.address} was removed from its cluster, and serves no clients. "
            "Stop it. Its list of members may be outdated, so ask a member for the status of the cluster."
        )
    if not members:
        return [replace(first.own, address=server.address)]
    if (
        server.path
        and [each.id for each in members] == [first.own.id]
        and first.info.get("tcp_port", "0") == "0"
    ):
        return [replace(first.own, address=server.address, voter=members[0].voter)]
    with ThreadPoolExecutor(len(members)) as threads:
        found = threads.map(lambda member: _ask_at(server, member.address), members)
        picture = _Survey(first, members, dict(zip([member.id for member in members], found, strict=True)))
        end_s = time.monotonic() + FRESH_S + 1
        while picture.awaits_reports(begin_s) and time.monotonic() < end_s:
            time.sleep(POLL_S)
            picture.ask_again(threads)
    return picture.nodes()


def survey_any(servers: Sequence[Server], warn: Callable[[str], None] = lambda _text: None) -> list[NodeView]:
    """Return all members, as the first server that answers knows them. Raises ServerFailed."""
    stalls: list[Stall] = []

    def attempt(server: Server) -> list[NodeView]:
        try:
            return survey(server, warn)
        except ServerStuck as error:
            stalls.append(error.stall)
            raise

    try:
        return first_answer(servers, attempt)
    except ServerFailed as error:
        if not stalls:
            raise
        stall = max(stalls, key=lambda each: each.step.entry)
        raise ServerStuck(f"{error}. {stall.advice()}", stall) from error


def at(server: Server, address: str) -> Server:
    """Return another node. The login is the same for all nodes."""
    host, port = parse_address(address)
    return msgspec.structs.replace(server, host=host, port=port, path="")


class _Survey:
    """Decides which answers come from members, and what is known of the other members."""

    def __init__(
        self, first: _Answer, members: Sequence[NodeView], found: Mapping[int, _Answer | _Miss]
    ) -> None:
        """Take the answer of the node that the operator has named, and those at the members' addresses."""
        self._first = first
        self._members = members
        again = found.get(first.own.id, first)
        is_same = isinstance(again, _Answer) and again.info.get("run_id") == first.info.get("run_id")
        # The address of a node that runs is wrong from here. So those of the others prove nothing.
        self._tunnelled = not is_same
        self._misled = not is_same and isinstance(again, _Answer)
        self._answers = {first.own.id: first}
        self._misses: dict[int, _Miss] = {}
        for member in members:
            each = found[member.id]
            if isinstance(each, _Miss):
                self._misses[member.id] = each
            elif is_same if member.id == first.own.id else self._is_member(member, each):
                self._answers[member.id] = each
            else:
                self._misses[member.id] = _Miss(f"another node or cluster answers at {member.address}")

    def awaits_reports(self, begin_s: float) -> bool:
        """Return whether a member is known only by a report from before `begin_s`. It may hang since then."""
        for member in self._members:
            is_known = member.id in self._answers or self._stall(member.id) is not None
            if not is_known and (newest := self._newest_report(member.id)):
                made_s, report = newest
                if report.state == CONNECTED or (report.answers and made_s < begin_s):
                    return True
        return False

    def ask_again(self, threads: ThreadPoolExecutor) -> None:
        """Get new answers from the nodes that have answered."""
        before = dict(self._answers)
        found = threads.map(lambda answer: _ask(answer.server), before.values())
        for node_id, answer in zip(before, found, strict=True):
            if isinstance(answer, _Answer):
                self._answers[node_id] = answer

    def nodes(self) -> list[NodeView]:
        """Return all members."""
        return [
            replace(self._view(member.id), id=member.id, address=member.address, voter=member.voter)
            for member in self._members
        ]

    def _is_member(self, member: NodeView, answer: _Answer) -> bool:
        first, own = self._first, answer.own
        if own.id == 0:  # It waits for RAFT.CLUSTER JOIN.
            return not self._tunnelled
        if own.id != member.id or answer.info.get("raft_dbid") != first.info.get("raft_dbid"):
            return False
        if own.origin and first.own.origin:
            return own.origin == first.own.origin
        # A node without a log does not tell its origin.
        peer = _peer_address(answer, member.id)
        if peer is None:
            return not self._tunnelled
        return not self._misled and _peer_address(first, member.id) in (peer, None)

    def _newest_report(self, node_id: int) -> tuple[float, NodeView] | None:
        """Return the best report that other nodes have of a member, and when it was made."""
        reports = [
            (answer.asked_s - report.age_ms / 1000, report)
            for answer in self._answers.values()
            if (report := answer.others.get(node_id))
        ]
        return max(reports, key=lambda each: (_rank(each[1]), each[0]), default=None)

    def _stall(self, node_id: int) -> Stall | None:
        miss = self._misses.get(node_id)
        return None if miss is None or self._tunnelled else miss.stall

    def _view(self, node_id: int) -> NodeView:
        miss = self._misses.get(node_id)
        if node_id in self._answers:
            return replace(self._answers[node_id].own, unreached=miss.text if miss else "")
        assert miss is not None
        if stall := self._stall(node_id):
            return NodeView(node_id, "", state=STUCK, stuck_in=stall)
        reporters = [answer.own for answer in self._answers.values()]
        if newest := self._newest_report(node_id):
            view = newest[1]
        else:
            linked = any(each.state == UP and node_id not in each.peers_down for each in reporters)
            view = NodeView(node_id, "", state=CONNECTED if linked else SILENT)
        state = "" if self._tunnelled else miss.state
        if view.answers or view.state == CONNECTED:
            suspect = state == REFUSING or (state == SILENT and view.state == CONNECTED)
            return replace(view, unreached=miss.text, suspect=suspect)
        causes = {
            failure.cause for each in reporters for failure in each.link_failures if failure.peer == node_id
        }
        if view.state == SILENT and state and causes <= {Cause.PORT_CLOSED, Cause.CLOSED}:
            return replace(view, state=state)
        return view


def _rank(report: NodeView) -> tuple[bool, ...]:
    """Order reports by how much they tell."""
    return report.answers, report.state == STOPPED, report.state == CONNECTED


def _peer_address(answer: _Answer, node_id: int) -> tuple[str, str] | None:
    """Return the peer address that a node has for a member, if it has one."""
    fields = _fields(answer.info.get(f"raft_node{node_id}", ""))
    return (fields["addr"], fields["port"]) if "addr" in fields else None


def _ask_at(server: Server, address: str) -> _Answer | _Miss:
    try:
        return _ask(at(server, address))
    except ConfigError:  # A node of the library may have no client port.
        return _Miss("it announces no client address")


def _ask(server: Server) -> _Answer | _Miss:
    try:
        return _unless_stuck(server, _ask_on)
    except ServerStuck as error:
        return _Miss(str(error), SILENT, error.stall)
    except ServerStopped as error:
        return _Miss(str(error), STOPPED)
    except WrongServer as error:
        return _Miss(str(error))
    except ServerRefused as error:
        return _Miss(str(error), REFUSING)
    except ServerFailed as error:
        return _Miss(str(error), SILENT)


def _unless_stuck[T](server: Server, talk: Callable[[Connection], T]) -> T:
    """Return what `talk` does with a new connection. Raises ServerFailed, and ServerStuck without waiting."""
    result: Future[T] = Future()

    def run() -> None:
        try:
            with Connection(server, silence_s=SILENCE_S) as connection:
                result.set_result(talk(connection))
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    while not wait([result], WATCHDOG_S).done:
        with contextlib.suppress(OSError, UnicodeError):  # The connection reports a wrong address.
            places = [place_of_file(server.path)] if server.path else places_of(server.host, server.port)
            if stall := ask(places, WATCHDOG_S):
                raise ServerStuck(f"the node at {server.address} is {stall}", stall)
    return result.result()


def _ask_first(connection: Connection) -> tuple[list[NodeView], _Answer]:
    """Return the members that a node knows, and its answer. Raises ServerFailed if it tells of no node."""
    status = connection.raft_status()
    rows = map(fields_of, status["members"])
    members = [NodeView(row["id"], text_of(row["client"]), bool(row["voter"])) for row in rows]
    answer = _ask_on(connection)
    if not (members or answer.own.link_failures):
        raise no_member(connection.server, status)
    return members, answer


def _ask_on(connection: Connection) -> _Answer:
    begin_s, begin_ms = time.monotonic(), time.time_ns() // 1_000_000
    reply = connection.ask(["INFO", "server", "raft", "reports"])
    if not isinstance(reply, bytes):  # `rename-command INFO ""` leaves only this form.
        reply = connection.demand("INFO", "raft", "reports")
    took_ms = (time.monotonic() - begin_s) * 1000
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else ""
    info = {name: value for name, _, value in [line.partition(":") for line in text.split("\r\n")]}
    try:
        reports = [_decode(value) for name, value in info.items() if name.startswith("report_")]
        others = {report.id: report for report in reports}
        own = others.pop(int(info["raft_node_id"]), None)
        ahead_ms = int(info.get("raft_clock_ms", begin_ms)) - begin_ms
    except (KeyError, ValueError, msgspec.DecodeError) as error:
        raise WrongServer(f"{connection.server.address} is no respraft node") from error
    if own is None or own.level_max < LIVE_LEVEL_MIN:
        raise ServerRefused(f"{connection.server.address} runs {TOO_OLD}")
    others = {
        node_id: replace(report, clock_ms=report.clock_ms + ahead_ms, reply_ms=took_ms)
        for node_id, report in others.items()
    }
    return _Answer(
        connection.server, info, replace(own, clock_ms=ahead_ms, reply_ms=took_ms), others, begin_s
    )


def _fields(line: str) -> dict[str, str]:
    """Return the fields of a value of INFO, such as `a=1,b=2`."""
    return {name: value for name, _, value in [field.partition("=") for field in line.split(",")]}
