"""One run with quorums that return.

    faults and changes ... each quorum ... calm ... changes that are cut off ... each quorum ... calm

All checks of `Simulation` hold throughout.
"""

from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Final

from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, Entry
from respraft.raft.ready import Role
from respraft.replica.membership.bootstrap import Objection, PeerIdentity
from tests.simulation.faults import Faults
from tests.simulation.node import SimulatedNode
from tests.simulation.quorums.changes import CutChanges
from tests.simulation.quorums.network import AddressedNetwork
from tests.simulation.quorums.operator import JoiningOperator
from tests.simulation.quorums.returns import Returns
from tests.simulation.simulation import LOOK_MS, TICKS, Result, Simulation

SIZES: Final = (3, 3, 3, 5, 3, 4, 3, 2, 3, 5, 1)

_ONLY_MEMBERS: Final = {
    **dict.fromkeys(("all_types", "accounts", "churn", "long_writes", "long_reads", "holds", "stalls"), 0.0),
    "wrong_states": 0.0,  # A node without a state needs a peer that has one.
    "workers": 0,
    "slow_syncs": 0,
    "clients": 2,
    "own_sizes": False,
    "changes": 3.0,
}


class JudgingNode(SimulatedNode):
    """Tells the run whom it refuses."""

    def before_turns(self) -> None:
        def check_peer(peer: PeerIdentity, check=self.replica.check_peer) -> Objection | None:
            if objection := check(peer):
                self.world.objected(self, peer, objection)
            return objection

        self.replica.check_peer = check_peer


class QuorumSimulation(Simulation):
    node_type, network_type, operator_type = JudgingNode, AddressedNetwork, JoiningOperator

    def __init__(self, seed, *, ticks=TICKS, overrides=None, **options) -> None:
        nodes = SIZES[seed % len(SIZES)]
        overrides = {"nodes": nodes, **({"wipes": 0.0} if nodes < 3 else {}), **(overrides or {})}
        super().__init__(seed, ticks=ticks // 4, overrides=overrides | _ONLY_MEMBERS, **options)
        self.counts: Counter[str] = Counter()
        self.off: list[SimulatedNode] = []
        """They stay down until `switch_on`."""
        self.returns = Returns(self)
        self._cut_changes = CutChanges(self)
        self._appended: list[tuple[Entry, Configuration]] = []
        self._removed: set[int] = set()  # By committed entries, which no node may have applied yet.
        self._wrong_objection = ""

    def run(self) -> Result:
        result = super().run()
        result.options, result.quorums = " --quorums", self.counts
        return result

    def settle(self, before: Faults) -> None:
        for client in self.clients:
            client.stop()
        if self.configuration is not None:  # Otherwise the cluster needs all nodes to form.
            self._end_requests(before)
            self.returns.run()
        super().settle(before)
        self._cut_changes.run()
        self._end_requests(self.faults)
        self.returns.run()
        super().settle(self.faults)
        assert not self._wrong_objection, self._wrong_objection

    def _end_requests(self, faults: Faults) -> None:
        """Cut all links until the requests for changes have ended, which would alter the quorums."""
        for link in self.network.links.values():
            self.network.cut(link)
        for node in self.nodes.values():
            if any(request.node_id == node.id for request in self.operator.waiting):
                self.switch_off(node)
        self.pass_timeouts(2)
        self.wait(faults.down_ms + LOOK_MS, lambda: self.liveness.up(list(self.nodes.values())))

    # -- For the parts of a run ----------------------------------------------------------------------

    def switch_off(self, node: SimulatedNode) -> None:
        if not node.gone:
            node.gone = True
            self.off.append(node)
            if node.up:
                node.die("and stays down", killed=self.rng.random() < 0.5)

    def switch_on(self, node: SimulatedNode) -> None:
        if node in self.off:
            self.off.remove(node)
            node.gone = False
            self.chaos.boot(node)

    def pass_timeouts(self, count: int) -> None:
        self._pass_ms(count * self.faults.raft.election_timeout_ms)

    def catch_up_ms(self) -> int:
        return self._catch_up_ms()

    def leader(self) -> SimulatedNode:
        """Return the node that leads, or else a member with the newest term."""
        live = [node for node in self.members() if node.up]
        return max(live, key=lambda node: (node.core.role is Role.LEADER, node.core.term))

    def require_writes(self, nodes: Sequence[SimulatedNode], most_ms: int) -> None:
        self.wait(most_ms, partial(self._served, [self._ask(node, 0) for node in nodes]))

    def possible_configurations(self) -> list[Configuration]:
        """Return the committed configuration, and those that a leader may still commit."""
        last = self.state_machine_safety.entries[-1]
        later = [
            each for entry, each in self._appended if entry.index > last.index and entry.term >= last.term
        ]
        return [self.configuration, *later]

    def has_failed_to_join(self, node: SimulatedNode) -> bool:
        """Tell whether an entry has added this data directory, and none that did can be committed."""
        added = {member.incarnation for _, each in self._appended for member in each.members}
        used = [(*each.ids(), *each.removed_ids) for each in self.possible_configurations()]
        return node.incarnation in added and not any(node.id in ids for ids in used)

    # -- Events --------------------------------------------------------------------------------------

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        super().appended(node, entry)
        if entry.kind == KIND_CONFIGURATION:
            configuration = Configuration.decode(entry.payload)
            self._appended.append((entry, configuration))
            self._cut_changes.appended(configuration)

    def committed(self, node: SimulatedNode) -> None:
        super().committed(node)
        log = node.core.log
        for entry, configuration in self._appended:
            if log.base.index < entry.index <= log.commit_index and log.term(entry.index) == entry.term:
                self._removed.update(configuration.removed_ids)

    def objected(self, node: SimulatedNode, peer: PeerIdentity, objection: Objection) -> None:
        """No node may refuse a member that has its log."""
        if self.configuration is None or not peer.origin == node.replica.membership.origin != 0:
            return
        if self.nodes[peer.node_id] in self.members() and peer.node_id not in self._removed:
            self._wrong_objection = f"n{node.id} refuses the member n{peer.node_id}: {objection.text}"
