"""`respraft member`: lists and changes the members with the RAFT commands.

A change goes only to the node that the operator names, which forwards it to the leader. So the addresses
that the members announce need not be reachable from here.
"""

import argparse
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from respraft.cli.connect import first_answer, raft_status, servers_of
from respraft.cli.member.accept_backups import accept_backups
from respraft.cli.member.can_stop import can_stop
from respraft.cli.output import Failed, print_json, print_table, say, warn
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_WRONG
from respraft.net.client import Connection, Server, ServerError, ServerFailed, fields_of, server_at, text_of
from respraft.net.url import parse_urls

CHANGE_S: Final = 150.0
"""How long a node may take for the reply to a change. It answers TIMEOUT before that."""

LINK_S: Final = 2.0
"""How long a removal waits for missing links. A node that has just started or joined may lack some."""

POLL_S: Final = 0.1

CATCH_UP_S: Final = 10.0
"""How long a promotion waits for a learner. After one stall, it counts as behind until its next round."""

ABSENT_S: Final = 60.0
"""How long `add` waits for a new member without a link. With one, it waits as long as the copy takes."""

_LOOK: Final = "`respraft member list` shows"
_REMEDIES: Final = (
    (
        "NOPERM",
        EXIT_WRONG,
        "Log in as a user with +raft.status +raft.cluster +raft.node +raft.transfer_leader +raft.upgrade",
    ),
    ("TIMEOUT the level", EXIT_FAILED, "Repeat this command"),
    (
        "CLUSTERDOWN",
        EXIT_FAILED,
        "A change needs a leader, and so a majority of the voters. `respraft status` says what to do",
    ),
    ("NOCLUSTER No Raft", EXIT_FAILED, "That node is no member. Name another one"),
    ("TIMEOUT", EXIT_FAILED, f"The change may still happen: {_LOOK} it"),
    ("INPROG this node", EXIT_FAILED, "That node is ready in a few seconds"),
    ("INPROG", EXIT_FAILED, f"{_LOOK} that change"),
    ("IDUSED", EXIT_WRONG, "Leave out --id, and node.id in the configuration of the new node"),
    ("UNREACHABLE", EXIT_FAILED, "Check the peer address of the new node, and its cluster secret"),
    ("ERR node id does not exist", EXIT_WRONG, f"{_LOOK} the ids"),
    ("ERR invalid node id", EXIT_WRONG, f"{_LOOK} the ids"),
    (
        "ERR invalid node address",
        EXIT_WRONG,
        "Start the new node first, and name its client address as the members reach it",
    ),
    (
        "ERR Already cluster member",
        EXIT_WRONG,
        "The new node must have an empty data directory, and must wait to join a cluster",
    ),
    ("is a learner", EXIT_WRONG, "Give it a vote with `respraft member promote`"),
    ("would leave no voter", EXIT_WRONG, "Add another node first"),
    ("ERR transfer timed out", EXIT_FAILED, "`respraft status` shows whether that node runs and keeps up"),
)
"""A part of an error reply, the exit code, and what to do. The other errors name their remedy themselves."""


@dataclass(frozen=True, slots=True)
class Member:
    """A member as one node knows it. These are also the fields of `member list --json`."""

    id: int
    role: str
    """leader, voter or learner."""
    voter: bool
    client: str
    peer: str
    connected: bool
    becoming: str | None


def run(arguments: argparse.Namespace) -> int:
    """Carry out the action of the arguments, and return the exit code."""
    servers = servers_of(arguments)
    if arguments.action == "init":
        _init(servers)
        return EXIT_OK
    new = _new_address(arguments.new) if arguments.action == "add" else ""
    connection, status = first_answer(servers, _open)
    with connection:
        connection.allow_silence(CHANGE_S)
        match arguments.action:
            case "list":
                _list(status, as_json=arguments.json)
            case "add":
                _add(connection, status, new, arguments.id, learner=arguments.learner)
            case "promote":
                promote(connection, arguments.id)
                say(f"Node {arguments.id} is a voter.")
            case "demote":
                _change(connection, f"demote node {arguments.id}", "RAFT.NODE", "DEMOTE", arguments.id)
                say(f"Node {arguments.id} is a learner.")
            case "remove":
                _remove(connection, status, arguments.id, force=arguments.force)
            case "can-stop":
                can_stop(connection.server, arguments.id, is_joint=text_of(status["membership"]) == "joint")
            case "accept-backups":
                accept_backups(connection.server, status["node_id"])
            case "confirm-upgrade":
                say(f"The feature level is {_change(connection, 'confirm the upgrade', 'RAFT.UPGRADE')}.")
            case _:
                _transfer(connection, status, arguments.id)
    return EXIT_OK


def promote(connection: Connection, node_id: int, sleep: Callable[[float], object] = time.sleep) -> None:
    """Give a learner a vote, as soon as it keeps up. Raises Failed."""
    for left in reversed(range(round(CATCH_UP_S / POLL_S))):
        try:
            _change(connection, f"promote node {node_id}", "RAFT.NODE", "PROMOTE", node_id)
            return
        except Failed as failure:
            if not left or "has not caught up" not in str(failure):
                raise
        sleep(POLL_S)


def quorum_after_removal(members: Sequence[Member], node_id: int) -> tuple[int, str]:
    """Return how many voters may fail after a removal, and the reason. Below 0, the quorum is lost."""
    voters = [each for each in members if each.voter and each.id != node_id]
    down = [f"node {each.id}" for each in voters if not each.connected]
    quorum = len(voters) // 2 + 1
    reason = f"the quorum is {quorum} of {len(voters)} voters"
    if down:
        reason += f", and there is no link to {' or '.join(down)}"
    return len(voters) - len(down) - quorum, reason


def wait_for_new(
    before: Sequence[Member],
    members: Callable[[], Sequence[Member]],
    address: str,
    sleep: Callable[[float], object] = time.sleep,
) -> int | None:
    """Wait until a node that has joined has its role, and return its id. None: it is gone or unknown.

    The node may announce another address than the one by which it was added.
    """
    known, present = {each.id for each in before if not each.becoming}, members()
    new = [each for each in present if each.client == address and each.id not in known] or [
        each for each in present if all(each.id != old.id for old in before)
    ]
    if len(new) != 1:
        return None
    node_id, absent_s = new[0].id, 0.0
    say(f"Node {node_id} copies the data, also after Ctrl-C. `respraft status` shows the progress.")
    while absent_s < ABSENT_S and (member := next((each for each in members() if each.id == node_id), None)):
        if member.connected and not member.becoming:
            return node_id
        absent_s = 0.0 if member.connected else absent_s + LINK_S
        sleep(LINK_S)
    return None


def _init(servers: Sequence[Server]) -> None:
    if len(servers) > 1:
        raise ConfigError("name one node. It founds the cluster, and the others need --join")
    with Connection(servers[0]) as connection:
        if connection.raft_status()["members"]:
            raise Failed(f"the node at {servers[0].address} has a cluster already. Nothing was changed")
        connection.allow_silence(CHANGE_S)
        name = text_of(_change(connection, "found a cluster", "RAFT.CLUSTER", "INIT")).removeprefix("OK ")
    say(f"Founded cluster {name}. Other nodes can join it with --join.")


def _open(server: Server) -> tuple[Connection, dict[str, Any]]:
    connection = Connection(server)
    try:
        return connection, raft_status(connection)
    except BaseException:
        connection.close()
        raise


def _members(status: dict[str, Any]) -> list[Member]:
    return [
        Member(
            id=row["id"],
            role="leader" if row["id"] == status["leader_id"] else "voter" if row["voter"] else "learner",
            voter=bool(row["voter"]),
            client=text_of(row["client"]),
            peer=text_of(row["peer"]),
            connected=bool(row["connected"]),
            becoming=text_of(row["becoming"]) or None,
        )
        for row in map(fields_of, status["members"])
    ]


def _list(status: dict[str, Any], *, as_json: bool) -> None:
    members = _members(status)
    if as_json:
        known = {name: status[name] for name in ("node_id", "leader_id", "term")}
        print_json({"cluster_id": text_of(status["cluster_id"]), **known, "members": [*map(asdict, members)]})
        return
    header = ["id", "role", "client", "peer", "connected", "becoming"]
    rows = [
        [str(m.id), m.role, m.client, m.peer, "yes" if m.connected else "no", m.becoming or ""]
        for m in members
    ]
    columns = len(header) - all(not each.becoming for each in members)
    print_table(header[:columns], [row[:columns] for row in rows])
    if status["leader_id"] is None:
        warn(f"node {status['node_id']} knows no leader, so this list may be old. See `respraft status`")


def _new_address(text: str) -> str:
    url, *others = parse_urls(text)
    if others or url.path:
        raise ConfigError("NEW must be the host:port of one node. Add one node at a time")
    return server_at(url).address


def _add(connection: Connection, status: dict[str, Any], new: str, node_id: int, *, learner: bool) -> None:
    def wait() -> list[Any] | None:
        added = wait_for_new(_members(status), lambda: _members(raft_status(connection)), new)
        return None if added is None else [added, status["cluster_id"]]

    role = ["LEARNER"] if learner else []
    added, cluster_id = _change(connection, f"add {new}", "RAFT.NODE", "ADD", node_id, new, *role, wait=wait)
    # The node may have `cluster.learner`. The node that is asked may not have heard of it yet.
    found = next((each for each in _members(raft_status(connection)) if each.id == added), None)
    kind = "learner" if (learner if found is None else not (found.voter or found.becoming)) else "voter"
    say(f"Added {new} to cluster {text_of(cluster_id)} as node {added}, a {kind}.")


def _remove(connection: Connection, status: dict[str, Any], node_id: int, *, force: bool) -> None:
    members = _members(status)
    is_guarded = any(each.id == node_id and each.voter for each in members)
    is_guarded &= sum(each.voter for each in members) > 1  # The leader refuses to remove the last voter.
    end_s = time.monotonic() + LINK_S
    spare, reason = quorum_after_removal(members, node_id)
    while is_guarded and spare < 0 and not force:
        if time.monotonic() > end_s:
            raise Failed(
                f"cannot remove node {node_id}: the cluster would have no quorum. Without that node, "
                f"{reason}. Start the voters that are down, or remove them first. If they run, name another "
                "node, or add --force. Nothing was changed"
            )
        time.sleep(POLL_S)
        spare, reason = quorum_after_removal(_members(raft_status(connection)), node_id)
    _change(connection, f"remove node {node_id}", "RAFT.NODE", "REMOVE", node_id)
    if all(each.id != node_id for each in members):
        say(f"Node {node_id} is no member any more.")
        return
    say(f"Removed node {node_id}. Stop it. To use its host again, delete its data directory.")
    if is_guarded and spare <= 0:
        warn(f"the cluster stops if one more voter fails: {reason}. Three running voters survive a failure")


def _transfer(connection: Connection, status: dict[str, Any], node_id: int | None) -> None:
    if node_id is not None and node_id == status["leader_id"]:
        say(f"Node {node_id} leads already.")
        return
    _change(
        connection, "transfer leadership", "RAFT.TRANSFER_LEADER", *([] if node_id is None else [node_id])
    )
    leader = node_id or connection.raft_status()["leader_id"]
    say(f"Node {leader} leads." if leader else "Leadership was transferred.")


def _change(connection: Connection, what: str, *command: str | int, wait: Callable[[], Any] = list) -> Any:
    """Send a command once, and return its reply, or after TIMEOUT that of `wait`. Raises Failed."""
    try:
        reply = connection.ask(command)
        if isinstance(reply, ServerError) and str(reply).startswith("TIMEOUT"):
            reply = wait() or reply
    except (ServerFailed, KeyboardInterrupt) as error:
        raise Failed(f"{str(error) or 'stopped'}. The change may still happen: {_LOOK} it") from error
    if not isinstance(reply, ServerError):
        return reply
    text = str(reply)
    code, remedy = next(
        ((code, f". {to_do}") for part, code, to_do in _REMEDIES if part in text), (EXIT_FAILED, "")
    )
    start = f"the request to {what} has no result yet" if text.startswith("TIMEOUT") else f"cannot {what}"
    raise Failed(f"{start}: {text.removeprefix('ERR ').rstrip('.')}{remedy}", code)
