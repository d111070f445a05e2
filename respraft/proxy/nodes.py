"""The members of the cluster as a proxy sees them, and the choice among them, which is never unsafe."""

import logging
import math
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from respraft.compat import OLDEST_LIVE_RELEASE
from respraft.proxy.environment import ProxyEnvironment
from respraft.proxy.histories import first_choice, next_choice
from respraft.proxy.probe import FIRST_ANSWERS, GREETING_REFUSED, OVERDUE_S, Health, Node
from respraft.proxy.wire import Status

NEAR_S: Final = 0.001
"""Nodes whose round trips differ by less are equally near."""

COMPARE_S: Final = 0.2
"""The first choice waits so long for the answers of all nodes."""

ELECTION_S: Final = 0.3
QUICK_ELECTION_S: Final = 0.05
"""A node is left if it has been ailing for so long, and another one is well. The second time is for nodes
with a silence timeout."""

TROUBLE_S: Final = 0.2
LISTENING_S: Final = 0.5
SLOW_S: Final = 1.0
IDLE_S: Final = 5.0
"""Pauses between two questions to a node (`Nodes._pause_s`)."""

UNOPENED_S: Final = 30.0
"""New links avoid a node for so long after one of them has not got through."""

RETURN_S: Final = 10.0
"""The proxy goes to a nearer node when that has been ready for so long. It also returns to a leader that it
has left, if that still leads the same term."""


class Nodes:
    def __init__(
        self,
        addresses: Sequence[str],
        environment: ProxyEnvironment,
        proxy_id: bytes,
        changed: Callable[[], None],
    ) -> None:
        """`changed` is called when connections may have to move, or can."""
        self.current: Node | None = None
        """Gets the new links."""
        self.failed: set[Node] = set()
        self.far: set[Node] = set()
        """Connections leave the failed nodes, and the far ones if nothing is under way."""
        self.history = 0
        """`Status.history` of the nodes in use."""
        self.refusal = ""
        self.has_served = False
        self._environment = environment
        self._proxy_id = proxy_id
        self._changed = changed
        self._nodes = {
            each: Node(each, environment, proxy_id, self._heard, is_given=True) for each in addresses
        }
        self._members: list[str] = []
        self._doubt = ""
        self._served: set[int] = set()  # The ids of the nodes that have been ready in the cluster in use.
        self._next, self._next_s = 0, 0.0  # The last choice of a cluster, and since when it stands.
        self._led_s = environment.now_s()  # When the cluster in use last seemed to have a leader.
        self._term, self._term_s = 0, 0.0  # The newest one that has a leader, and since when that is known.
        self._left_leader: tuple[Node, int] | None = None  # With its term, until all links have returned.

    def __iter__(self) -> Iterator[Node]:
        return iter(list(self._nodes.values()))

    def tick(self, *, lag_s: float = 0.0, waited_s: float = math.inf, listens: bool = False) -> None:
        """Ask the nodes, and judge them.

        Args:
            lag_s: This process has stood still for so long, so answers may be unread.
            waited_s: The shortest wait among the replies that are overdue.
            listens: Clients are blocked, or wait for messages.
        """
        current, read_s = self.current, self._environment.now_s() - lag_s
        in_trouble = current is None or any(
            node.health != Health.GOOD or node.is_overdue for node in self if node.links or node is current
        )
        for node in self:
            node.tick(self._pause_s(node, waited_s, in_trouble=in_trouble, listens=listens), read_s)
            if not (node.is_given or node.links or node is self.current or node.address in self._members):
                self._nodes.pop(node.address).close()
        self._review()

    def _pause_s(self, node: Node, waited_s: float, *, in_trouble: bool, listens: bool) -> float:
        """Thousands of proxies may ask a node, so each hurries only while that helps a client."""
        if node.status is None:  # It tells of no change by itself.
            return TROUBLE_S if in_trouble or node.links else SLOW_S
        if waited_s < math.inf and (in_trouble or node.links):
            return min(max(OVERDUE_S, waited_s / 8), LISTENING_S)
        if in_trouble:
            return TROUBLE_S if listens else SLOW_S
        return LISTENING_S if listens and node.links else IDLE_S

    def problems(self) -> str:
        """Say why there is no node to use."""
        each = "; ".join(f"{node.address}: {self._problem_of(node)}" for node in self)
        return self.refusal or ". ".join(filter(None, ["no node is ready", each, self._doubt]))

    def pick(self, avoided: Collection[Node]) -> Node | None:
        """Return the node for a link. It is an avoided one only if no other is usable."""
        current, since_s = self.current, self._environment.now_s() - UNOPENED_S
        if current is None or (current not in avoided and current.unopened_s < since_s):
            return current
        others = [node for node in self if node not in avoided]
        open_ones = [node for node in others if node.unopened_s < since_s and node.health == Health.GOOD]
        return self._best(open_ones or others) or current

    def _should_leave(self, node: Node) -> bool:
        """Tell whether a node has failed, and another one has not."""
        if node.health == Health.AILING:
            well = [other for other in self if other.health == Health.GOOD and not other.is_overdue]
            heard_s = max([other.heard_s for other in well], default=-math.inf)
            if not node.is_quick:
                return min(node.heard_s, heard_s) >= node.health_since_s + ELECTION_S
            if node.is_late:  # One command may stall all nodes.
                return heard_s >= node.owed_s + node.patience_s / 2
            is_due = (
                self._environment.now_s()
                >= max(node.health_since_s, self._term_s) + QUICK_ELECTION_S + node.distance_s
            )
            return is_due and (heard_s >= node.health_since_s or (bool(well) and self._is_outdated(node)))
        return node.health != Health.GOOD and any(other.health < node.health for other in self)

    def _is_nearer(self, node: Node, other: Node) -> bool:
        """Tell whether it pays to go to `node` from a working one."""
        now_s, since_s = self._environment.now_s(), max(node.health_since_s, other.health_since_s)
        if node.health != Health.GOOD or now_s - since_s < RETURN_S or now_s - node.unopened_s <= UNOPENED_S:
            return False
        returns = node is not other and self._left_leader == (node, self._term)
        return node.round_trip_s + (-NEAR_S if returns else NEAR_S) < other.round_trip_s

    def _note_leaving(self, before: Node) -> None:
        """A follower adds a hop to each command. So a false alarm must not keep the proxy there."""
        status = before.last_status
        if before is not self.current:
            if status is not None and status.is_quick and status.leader == status.node:
                self._left_leader = before, status.term
        elif self._left_leader == (before, self._term) and before.links == sum(each.links for each in self):
            self._left_leader = None

    def _is_outdated(self, node: Node) -> bool:
        return node.is_quick and node.status is not None and node.status.term < self._term

    def _choose_cluster(self) -> str:
        """Set `history`, and learn the members. Return `Choice.doubt`."""
        now_s, nodes = self._environment.now_s(), list(self)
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
                self._environment.log(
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
                self._nodes[address] = Node(
                    address, self._environment, self._proxy_id, self._heard, is_given=False
                )
                self._nodes[address].tick(0.0, 0.0)

    def _review(self) -> None:
        """Judge all nodes anew, and choose."""
        doubted, self._doubt = self._doubt, self._choose_cluster()
        term = max([each.term for _, each in self._own() if each.leader], default=0)
        if term != self._term:
            self._term, self._term_s = term, self._environment.now_s()
        has_changed = False
        for node in self:
            health = self._health_of(node)
            if health != node.health:
                node.health, node.health_since_s, has_changed = health, self._environment.now_s(), True
        before, refusal = self.current, self._refusal()
        failed = {node for node in self if self._should_leave(node)}
        has_changed |= failed != self.failed
        self.failed = failed
        self.current = current = self._choose()
        if before is not None:
            self._note_leaving(before)
        self.far = {node for node in self if current is not None and self._is_nearer(current, node)}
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
        return Health.AILING if self._ailment(node, status) else Health.GOOD

    def _ailment(self, node: Node, status: Status) -> str:
        if not status.leader:
            return "it has no leader"
        if node.is_late:
            return "it does not answer"
        if status.waits_for_disk:
            return "it waits for its disk"
        return "it has missed an election" if self._is_outdated(node) else ""

    def _choose(self) -> Node | None:
        current, best = self.current, self._best(list(self))
        if best is None:
            return None
        if current is not None:
            return best if current in self.failed or self._is_nearer(best, current) else current
        has_all = all(node.answers >= FIRST_ANSWERS or (node.problem and not node.status) for node in self)
        is_due = self.has_served or has_all or self._environment.now_s() - best.health_since_s >= COMPARE_S
        return best if is_due else None

    def _best(self, nodes: list[Node]) -> Node | None:
        """Choose by health, then by distance, and then the leader. A given address hides an announced one."""
        health = min([node.health for node in nodes], default=Health.USELESS)
        if health == Health.USELESS:
            return None
        fit = {node: node.status for node in nodes if node.health == health and node.status is not None}
        fit = {node: status for node, status in fit.items() if not node.is_overdue} or fit
        given = {status.node for node, status in fit.items() if node.is_given}
        fit = {node: status for node, status in fit.items() if node.is_given or status.node not in given}
        near_s = min(node.round_trip_s for node in fit) + NEAR_S
        return min(fit, key=lambda node: (node.round_trip_s > near_s, fit[node].leader != fit[node].node))

    def _refusal(self) -> str:
        if any(node.is_usable for node in self):
            return ""
        for node in self:
            if node.is_known and node.status is not None and node.status.refusal and node.status.is_ready:
                return f"{node.address} cannot serve this proxy: {node.status.refusal}"
            if not self.has_served and node.status is None and node.problem.startswith(GREETING_REFUSED):
                return (
                    f"{node.address} does not know proxies. It may be a Redis. Give the client ports of "
                    f"nodes that run respraft {OLDEST_LIVE_RELEASE} or later"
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
        if ailment := self._ailment(node, status):
            return ailment
        if self._doubt and not self.history:
            return "it may belong to another cluster"
        if node.is_balancer:
            return "the address leads to several nodes"
        return status.refusal or (
            "another node is nearer, or leads" if status.is_ready else "it is not ready"
        )

    def _log_choice(self, before: Node | None) -> None:
        if self.current is None:
            self._environment.log(logging.WARNING, self.problems())
        else:
            left = "" if before is None else f" in place of {before.address}: {self._problem_of(before)}"
            self._environment.log(logging.INFO, f"using the node at {self.current.address}{left}")
