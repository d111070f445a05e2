"""Which cluster a proxy uses, if its addresses lead to several. Each cluster has its own `Status.history`.

A wrong choice lets a client take a lock that is held in the other cluster. So in doubt there is none, and a
proxy leaves its cluster only for one that descends from it.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from respraft.proxy.probe import Node
from respraft.proxy.wire import Status

LEADERLESS_S: Final = 3.0
"""A cluster is left for its successor when it has had no leader for so long. An election is shorter."""

_RESTART: Final = "If that is the right cluster, restart the proxy with only its addresses"


class Choice(NamedTuple):
    history: int
    """0: none."""
    doubt: str = ""
    """Why a cluster that has a leader is not used."""


def first_choice(nodes: Sequence[Node]) -> Choice:
    """Choose for a proxy that has not used a cluster yet."""
    offers = sorted(_offers(nodes), key=lambda offer: offer[1].is_lone_founder)
    doubts = [(status.history, _doubt_at_start(address, status, nodes)) for address, status in offers]
    return min(
        [Choice(0 if doubt else history, doubt) for history, doubt in doubts], key=_is_none, default=Choice(0)
    )


def next_choice(own: int, leaderless_s: float, nodes: Sequence[Node]) -> Choice:
    """Choose for a proxy that has used the cluster `own`. Its nodes have told of no leader for some time."""
    doubt = ""
    for address, status in _offers(nodes):
        if status.history == own:
            continue
        may_follow = own in status.ancestors
        is_everywhere = all(_leads_to(status.history, node) for node in nodes)
        if may_follow and (leaderless_s >= LEADERLESS_S or is_everywhere):
            return Choice(status.history)
        if not may_follow:
            doubt = (
                f"The cluster at {address} was not restored or recovered from the one in use, so it may lack "
                f"the data. {_RESTART}"
            )
    return Choice(own, doubt)


def _doubt_at_start(address: str, status: Status, nodes: Sequence[Node]) -> str:
    given = [node for node in nodes if node.is_given]
    has_most = 2 * sum(_leads_to(status.history, node) for node in given) > len(given)
    if status.is_lone_founder and not has_most:
        return (
            f"The node at {address} has founded a cluster alone, as after the loss of its disk, and most "
            f"given addresses do not lead there. Start the other nodes. {_RESTART}"
        )
    for node in given:
        other = node.status
        if other is None or other.history in (0, status.history) or other.is_lone_founder:
            continue
        if other.history in status.ancestors:
            is_clear = not other.leader
        else:
            # The other cluster may have lost the disks at most addresses. A login hides its members.
            is_stranger = bool(other.members) and address not in other.members
            is_clear = has_most and is_stranger and status.history not in other.ancestors
        if not is_clear:
            return (
                f"{address} and {node.address} belong to different clusters. Stop the wrong one, or restart "
                "the proxy with only the addresses of the right one"
            )
    return ""


def _offers(nodes: Sequence[Node]) -> list[tuple[str, Status]]:
    """Return the addresses at which a cluster would take the clients."""
    return [
        (node.address, status)
        for node in nodes
        if node.is_known
        and (status := node.status)
        and status.history
        and status.leader
        and not status.refusal
    ]


def _leads_to(history: int, node: Node) -> bool:
    return node.status is not None and node.status.history == history


def _is_none(choice: Choice) -> bool:
    return not choice.history
