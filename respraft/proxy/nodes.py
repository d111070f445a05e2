"""The members of the cluster as a proxy sees them, and the choice among them, which is never unsafe."""

import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from respraft.proxy.histories import first_choice, next_choice
from respraft.proxy.host import Host
from respraft.proxy.probe import FIRST_ANSWERS, OLDER_NODE, Health, Node
from respraft.proxy.wire import Status

NEAR_S: Final = 0.001
"""Nodes whose round trips differ by less are equally near."""

COMPARE_S: Final = 0.2
"""The first choice waits so long for the answers of all nodes."""

ELECTION_S: Final = 0.3
"""A node is left if it has been without a leader for so long, and another one has a leader."""

RETURN_S: Final = 10.0
"""The proxy goes to a nearer node when that has been ready for so long."""


class Nodes:
    def __init__(
        self, addresses: Sequence[str], host: Host, proxy_id: bytes, changed: Callable[[], None]
    ) -> None:
        """`changed` is called when connections may have to move, or can."""
        self.current: Node | None = None
        """Gets the new links."""
        self.history = 0
        """`Status.history` of the nodes in use."""
        self.refusal = ""
        self.has_served = False
        self._host = host
        self._proxy_id = proxy_id
        self._changed = changed
        self._nodes = {each: Node(each, host, proxy_id, self._heard, is_given=True) for each in addresses}
        self._members: list[str] = []
        self._doubt = ""
        self._served: set[int] = set()  # The ids of the nodes that have been ready in the cluster in use.
        self._next, self._next_s = 0, 0.0  # The last choice of a cluster, and since when it stands.
        self._led_s = host.now_s()  # When the cluster in use last seemed to have a leader.

    def __iter__(self) -> Iterator[Node]:
        return iter(list(self._nodes.values()))

    def tick(self) -> None:
        current = self.current
        is_urgent = current is None or any(
            node.health != Health.GOOD for node in self if node.links or node is current
        )
        for node in self:
            node.tick(is_urgent=is_urgent)
            if not (node.is_given or node.links or node is self.current or node.address in self._members):
                self._nodes.pop(node.address).close()
        self._review()

    def problems(self) -> str:
        """Say why there is no node to use."""
        each = "; ".join(f"{node.address}: {self._problem_of(node)}" for node in self)
        return self.refusal or ". ".join(filter(None, ["no node is ready", each, self._doubt]))

    def pick(self, avoided: Collection[Node]) -> Node | None:
        """Return the node for a link. It is an avoided one only if no other is usable."""
        if self.current not in avoided:
            return self.current
        return self._best([node for node in self if node not in avoided]) or self.current

    def should_leave(self, node: Node) -> bool:
        """Tell whether a node has failed, and another one has not."""
        if node.health == Health.ELECTING:
            since_s = node.health_since_s + ELECTION_S
            return node.heard_s >= since_s and any(
                other.health == Health.GOOD and other.heard_s >= since_s for other in self
            )
        return node.health != Health.GOOD and any(other.health < node.health for other in self)

    def is_nearer(self, node: Node, other: Node) -> bool:
        """Tell whether it pays to go to `node` from a working one."""
        since_s = max(node.health_since_s, other.health_since_s)
        is_steady = node.health == Health.GOOD and self._host.now_s() - since_s >= RETURN_S
        return is_steady and node.round_trip_s + NEAR_S < other.round_trip_s

    def _choose_cluster(self) -> str:
        """Set `history`, and learn the members. Return `Choice.doubt`."""
        now_s, nodes = self._host.now_s(), list(self)
        if any(each.is_ready or each.leader for _, each in self._own()):
            self._led_s = now_s
        choice = (
            next_choice(self.history, now_s - self._led_s, nodes) if self.has_served else first_choice(nodes)
        )
        if choice.history != self._next:
            self._next, self._next_s = choice.history, now_s
        # Answers of different times may add up to a state that never was, as when hosts trade addresses.
        is_confirmed = all(node.heard_s > self._next_s for node in nodes if node.status is not None)
        if choice.history != self.history and (is_confirmed or not self.has_served):
            if self.has_served:
                self._host.log(
                    logging.WARNING, "going over to another cluster, which has replaced the one in use"
                )
            self.history, self._led_s, self._members = choice.history, now_s, []
            self._served = set()
            for node in nodes:
                node.health = Health.USELESS
        for node, status in self._own():
            node.is_known = True
            if status.is_ready:
                self._served.add(status.node)
        return choice.doubt

    def _own(self) -> list[tuple[Node, Status]]:
        """Return the nodes that answer for the cluster in use."""
        return [(node, node.status) for node in self if node.status is not None and self._is_own(node.status)]

    def _is_own(self, status: Status) -> bool:
        """A founder that knows no other member, although one has served, runs on an old copy."""
        is_outgrown = status.is_lone_founder and not self._served <= {status.node}
        return status.history == self.history != 0 and not is_outgrown

    def _heard(self, node: Node) -> None:
        self._review()
        status = node.status
        if status is not None and self._is_own(status) and status.members and status.leader:
            self._learn(status.members)

    def _learn(self, members: list[str]) -> None:
        self._members = members
        for address in members:
            if address not in self._nodes:
                self._nodes[address] = Node(address, self._host, self._proxy_id, self._heard, is_given=False)
                self._nodes[address].tick(is_urgent=True)

    def _review(self) -> None:
        """Judge all nodes anew, and choose."""
        doubted, self._doubt = self._doubt, self._choose_cluster()
        has_changed = False
        for node in self:
            health = self._health_of(node)
            if health != node.health:
                node.health, node.health_since_s, has_changed = health, self._host.now_s(), True
        before, refusal = self.current, self._refusal()
        self.current = self._choose()
        if self.current is not before or refusal != self.refusal:
            self.refusal, has_changed = refusal, True
            self._log_choice(before)
        elif self.current is None and self._doubt not in ("", doubted):
            self._log_choice(before)
        self.has_served |= self.current is not None
        if has_changed:
            self._changed()

    def _health_of(self, node: Node) -> Health:
        status = node.status
        if status is None or status.refusal or not self._is_own(status):
            return Health.USELESS
        if not status.is_ready or node.is_balancer:
            return Health.LAST_RESORT if status.leader else Health.USELESS
        return Health.GOOD if status.leader else Health.ELECTING

    def _choose(self) -> Node | None:
        current, best = self.current, self._best(list(self))
        if best is None:
            return None
        if current is not None:
            return best if self.should_leave(current) or self.is_nearer(best, current) else current
        has_all = all(node.answers >= FIRST_ANSWERS or (node.problem and not node.status) for node in self)
        is_due = self.has_served or has_all or self._host.now_s() - best.health_since_s >= COMPARE_S
        return best if is_due else None

    def _best(self, nodes: list[Node]) -> Node | None:
        """Choose by health, then by distance, and then the leader. A given address hides an announced one."""
        health = min([node.health for node in nodes], default=Health.USELESS)
        if health == Health.USELESS:
            return None
        fit = {node: node.status for node in nodes if node.health == health and node.status is not None}
        given = {status.node for node, status in fit.items() if node.is_given}
        fit = {node: status for node, status in fit.items() if node.is_given or status.node not in given}
        near_s = min(node.round_trip_s for node in fit) + NEAR_S
        return min(fit, key=lambda node: (node.round_trip_s > near_s, fit[node].leader != fit[node].node))

    def _refusal(self) -> str:
        if any(node.is_usable for node in self):
            return ""
        for node in self:
            if node.is_known and node.status is not None and node.status.refusal and node.status.is_ready:
                return f"{node.address} refuses proxies: {node.status.refusal}"
            if not self.has_served and node.status is None and node.problem.startswith(OLDER_NODE):
                return (
                    f"{node.address} does not know proxies, which need feature level 6. Upgrade all nodes to "
                    "respraft 0.6.0 or later"
                )
        return ""

    def _problem_of(self, node: Node) -> str:
        status = node.status
        if status is None:
            return node.problem.removeprefix("-") or "no answer yet"
        if self.history and status.history not in (0, self.history):
            return "it belongs to another cluster"
        if status.history == self.history != 0 and not self._is_own(status):
            return "it runs on an old copy of its disk, from before the cluster grew"
        if not status.leader:
            return "it has no leader"
        if self._doubt and not self.history:
            return "it may belong to another cluster"
        if node.is_balancer:
            return "the address leads to several nodes"
        return status.refusal or ("another node is nearer" if status.is_ready else "it is not ready")

    def _log_choice(self, before: Node | None) -> None:
        if self.current is None:
            self._host.log(logging.WARNING, self.problems())
        else:
            left = "" if before is None else f" in place of {before.address}: {self._problem_of(before)}"
            self._host.log(logging.INFO, f"using the node at {self.current.address}{left}")
