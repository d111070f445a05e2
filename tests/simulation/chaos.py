"""Random faults. Each one ends after a while."""

import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import Role
from respraft.services.integrity.consistency_check import successor
from tests.simulation.faults import Faults
from tests.simulation.network import Link, Network
from tests.simulation.node import SimulatedNode, World
from tests.simulation.operator import NODES_MAX, Operator
from tests.simulation.stalls import PARTS

SECOND_US: Final = 1_000_000
LASTS_US: Final = 1_500_000
"""The longest duration of a cut, a partition or a pause."""
STALL_US: Final = 5_000_000
"""The longest time for which a disk hangs or is slow."""
WANTED_US: Final = 100_000
"""How often a node that has given up its state asks for another one."""
RESTART_US: Final = 150_000
"""The longest time between two restarts of a rolling upgrade."""
HELD_VOTES: Final = 0.1
"""In runs with links that stall: the share of votes that wait for a paused candidate."""
REJOINS_MAX: Final = 4
"""How many nodes may join after a lost disk, in addition to the nodes that operators add."""


def calm(faults: Faults) -> Faults:
    """Return the same settings without faults. Networks and disks stay as slow as they were."""
    return replace(
        faults,
        loss=0.0,
        full_disks=0.0,
        repeat=0.0,
        late_requests=0.0,
        newer_batches=0.0,
        delay_tail=0.0,
        cut_handovers=0.0,
        storage_crashes=0.0,
        slow_writes=0.0,
        failed_syncs=0.0,
        broken_transfers=0.0,
        foreigners=0.0,
        garbled=0.0,
        opening_crashes=0.0,
        impatient=0.0,
        long_writes=0.0,
        long_reads=0.0,
        long_timeout_ms=30_000,
        worker_us=min(faults.worker_us, 5_000),
        worker_failures=0.0,
        down_ms=1,
    )


class Chaos:
    """Causes faults until `stop()` is called, which ends all of them."""

    def __init__(
        self, world: World, nodes: dict[NodeId, SimulatedNode], network: Network, operator: Operator
    ) -> None:
        self.wiped: NodeId = 0
        self._restored: SimulatedNode | None = None  # Runs on an older copy of its disk.
        self._restored_lives = 0  # Number of its lives before that.
        self._operator = operator
        self._world = world
        self._nodes = nodes
        self._network = network
        self._over = False
        self._rng = world.rng  # Of the last fault.
        self.struck: list[tuple[int, str]] = []
        """Time and name of each fault."""

    def start(self) -> None:
        """Start to cause faults."""
        faults = self._world.faults
        for rate, fault in (
            (faults.cuts, self._cut),
            (faults.slows, self._slow),
            (faults.holds, self._hold),
            (faults.partitions, self._partition),
            (faults.resets, self._reset),
            (faults.fences, self._fence),
            (faults.crashes, self._crash),
            (faults.restarts, self._restart),
            (faults.pauses, self._pause),
            (faults.stalls, self._stall),
            (faults.wipes, self._wipe),
            (faults.rejoins, self._lose_and_rejoin),
            (faults.copies, self._set_back),
            (faults.jumps, self._jump),
            (faults.flushes * faults.nodes, self._flush),
            (faults.wrong_states, self._give_up_state),
            (faults.transfers, self._operator.transfer),
            (faults.changes, self._operator.change),
            (faults.changes * faults.roles, self._change_role),
        ):
            if rate:
                self._again(rate, fault, random.Random(f"{self._world.seed} {fault.__name__}"))

    def stop(self) -> None:
        """End all faults."""
        self._over = True
        self._network.heal_all()
        for node in self._nodes.values():
            node.hangs.end()
            if node.up and node.paused:
                node.resume()

    def died(self, node: SimulatedNode) -> None:
        """Start the node again after a random time."""
        down_us = self._rng.randint(1, self._world.faults.down_ms * 1000)
        self._world.schedule.after(down_us, lambda: self.boot(node))

    def boot(self, node: SimulatedNode) -> None:
        """Start a node. If its disk fails immediately, try again later."""
        if node is self._restored and node.lives > self._restored_lives:
            node.gone = True
        if not node.up and not node.gone and not node.boot():
            self.died(node)

    def _again(self, rate: float, fault: Callable[[], None], times: random.Random) -> None:
        """Each fault has its own generator, so its times do not depend on what else happens."""

        def strike() -> None:
            if not self._over:
                self.struck.append((self._world.schedule.now_us, fault.__name__))
                self._rng = random.Random(times.getrandbits(64))
                fault()
                self._again(rate, fault, times)

        self._world.schedule.after(times.expovariate(rate) * SECOND_US, strike)

    def _live(self) -> list[SimulatedNode]:
        return [node for node in self._nodes.values() if node.up]

    def _victim(self, nodes: list[SimulatedNode]) -> SimulatedNode:
        """Choose a node. Leaders are chosen more often, because their faults cause more trouble."""
        leaders = [node for node in nodes if node.core.role is Role.LEADER]
        if leaders and self._rng.random() < self._world.faults.leaders_share:
            return self._rng.choice(leaders)
        return self._rng.choice(nodes)

    def _lasts(self, end: Callable[[], None]) -> None:
        self._world.schedule.after(self._rng.randint(1000, LASTS_US), end)

    # -- Faults --------------------------------------------------------------------------------------

    def _cut(self) -> None:
        rng, links = self._rng, list(self._network.links.values())
        if not links:
            return
        if rng.random() < 0.5 or not (live := self._live()):
            self._cut_links([rng.choice(links)])
            return
        victim, deaf = self._victim(live).id, rng.random() < 0.5
        self._cut_links([link for link in links if victim == (link.receiver if deaf else link.sender)])

    def _slow(self) -> None:
        """Delay the messages that a node sends, receives, or both."""
        rng = self._rng
        if not (live := self._live()):
            return
        victim, ends = self._victim(live).id, rng.choice(("from", "to", "from and to"))
        slow_us = rng.randint(1, self._world.faults.raft.election_timeout_ms * 1000)
        links = [
            link
            for link in self._network.links.values()
            if (victim == link.sender and "from" in ends) or (victim == link.receiver and "to" in ends)
        ]
        self._world.say(f"slow: {ends} n{victim}, by {slow_us} us")
        for link in links:
            link.slow_us = slow_us

        def heal() -> None:
            for link in links:
                link.slow_us = 0

        self._lasts(heal)

    def _hold(self) -> None:
        """Stall all links, those of a node, or some. Then they deliver what they held.

        Late messages do harm if their sender is not heard again, and if those who believed them restart.
        So both often follow.
        """
        rng, links = self._rng, list(self._network.links.values())
        if not links or not (live := self._live()) or any(link.is_held for link in links):
            return
        leaders = [node for node in live if node.core.role is Role.LEADER]
        victim = rng.choice(leaders or live)
        own = [link for link in links if victim.id in (link.sender, link.receiver)]
        held = rng.choice((links, links, own, rng.sample(links, rng.randint(1, len(links)))))
        self._world.say(f"held: {' '.join(f'{link.sender}>{link.receiver}' for link in held)}")
        for link in held:
            link.is_held = True

        def release() -> None:
            if self._over:
                return
            self._world.say("the held links deliver")
            for link in held:
                self._network.release(link)
            if rng.random() < 0.7:
                self._cut_links(own)
            if rng.random() < 0.7:
                self._lasts(partial(self._restart_all, rng.choice((victim, None))))

        if rng.random() < 0.4:
            self._restart_all(victim)  # The first heartbeats of their next lives are late.
        self._lasts(release)

    def _restart_all(self, spared: SimulatedNode | None = None) -> None:
        """Restart nodes at once, on a sound network. They forget the log's time."""
        if self._over:
            return
        for node in self._live():
            if node is not spared:
                node.die("together with others", killed=True)
                self._world.schedule.after(1000, partial(self.boot, node))
        for link in self._network.links.values():
            self._network.heal(link)

    def hold_vote(self, candidate: SimulatedNode) -> None:
        """Sometimes pause a candidate while a vote is on its way. A random pause seldom hits that moment."""
        if not self._over and candidate.up and not candidate.paused and self._rng.random() < HELD_VOTES:
            self._pause(candidate)

    def _partition(self) -> None:
        rng = self._rng
        size = rng.randint(1, max(1, len(self._nodes) - 1))
        side = set(rng.sample(sorted(self._nodes), size))
        if rng.random() < 0.5 and (live := self._live()):
            victim = self._victim(live).id  # Separate this node together with less than half of the others.
            others = [each for each in sorted(self._nodes) if each != victim]
            side = {victim, *rng.sample(others, rng.randint(0, max(0, (len(others) - 1) // 2)))}
        links = self._network.links.values()
        self._cut_links([link for link in links if (link.sender in side) != (link.receiver in side)])

    def cut_handover(self, leader: NodeId, target: NodeId) -> None:
        """Separate a leader that has just sent TimeoutNow, and one follower, from the others.

        Only the link to the target stays. So the leader is replaced, and does not hear of it. A random
        partition would have to begin between the arrival of TimeoutNow and that of the vote request.
        """
        if any(link.cuts for link in self._network.links.values()):
            return  # TimeoutNow is repeated, and a second cut would leave no majority.
        followers = [each for each in sorted(self._nodes) if each not in (leader, target)]
        side = {leader, *self._rng.sample(followers, min(1, len(followers)))}
        links = [link for ends, link in self._network.links.items() if ends != (leader, target)]
        self._cut_links([link for link in links if (link.sender in side) != (link.receiver in side)])

    def _cut_links(self, links: list[Link]) -> None:
        self._world.say(f"cut: {' '.join(f'{link.sender}>{link.receiver}' for link in links)}")
        for link in links:
            self._network.cut(link)

        def heal() -> None:
            self._world.say(f"healed: {' '.join(f'{link.sender}>{link.receiver}' for link in links)}")
            for link in links:
                self._network.heal(link)

        self._lasts(heal)

    def _reset(self) -> None:
        if self._network.links:
            self._network.end(self._rng.choice(list(self._network.links.values())))

    def _fence(self) -> None:
        if live := self._live():
            victim = self._victim(live).id
            other = self._rng.choice([NOBODY, *sorted(self._nodes)])
            self._world.say(f"fence: n{victim} from {f'n{other}' if other else 'all'}")
            self._network.fence(victim, other)
            self._lasts(lambda: self._network.unfence(victim, other))

    def _crash(self) -> None:
        rng = self._rng
        killed = rng.random() < self._world.faults.kills
        everybody = rng.random() < 0.1
        for node in self._live():
            if everybody:
                node.die("everybody's power fails")
        if not everybody and (live := self._live()):
            self._victim(live).die("killed" if killed else "its power fails", killed=killed)

    def _restart(self) -> None:
        """Restart the followers one after the other, as in a rolling upgrade.

        One follower is not restarted. A fence makes it believe that the leader is gone.
        """
        rng = self._rng
        leaders = [node for node in self._live() if node.core.role is Role.LEADER]
        others = [node for node in self._nodes.values() if node not in leaders and not node.gone]
        if not leaders or len(others) < 2:
            return
        leader, parted = rng.choice(leaders).id, others.pop(rng.randrange(len(others))).id
        self._world.say(f"fence: n{leader} from n{parted}, and restarts")
        self._network.fence(leader, parted)
        until_us = self._world.schedule.now_us + rng.randint(1000, LASTS_US)
        wait_us = self._world.faults.restart_after_ms * 1000

        def restart() -> None:
            if self._over or self._world.schedule.now_us >= until_us:
                self._network.unfence(leader, parted)
                return
            node = rng.choice(others)
            if node.up and not node.paused:
                node.die("to be started again", killed=True)
            self._world.schedule.after(rng.randint(1000, RESTART_US), restart)

        if wait_us:
            # A restarted node opens a session, which is a log entry. The separated follower lacks this entry,
            # so it can win an election only at the very first restart.
            self._world.schedule.after(rng.randint(wait_us // 2, wait_us), restart)
        else:
            restart()

    def _pause(self, victim: SimulatedNode | None = None) -> None:
        awake = [node for node in self._live() if not node.paused]
        if not awake:
            return
        node = victim or self._victim(awake)
        life = node.lives
        node.pause()
        self._lasts(lambda: node.resume() if node.up and node.lives == life and node.paused else None)

    def _stall(self) -> None:
        """Let the disks of a node hang or become slow, or those of all nodes."""
        rng, live = self._rng, self._live()
        if not live:
            return
        parts, is_slow = rng.choice(PARTS), rng.random() < 0.3
        for node in live if rng.random() < 0.15 else [self._victim(live)]:
            if is_slow:
                node.hangs.extra_us = rng.choice((50_000, 300_000))
            else:
                node.hangs.begin(parts)
            self._world.schedule.after(rng.randint(1000, STALL_US), partial(self._end_stall, node))

    def _end_stall(self, node: SimulatedNode) -> None:
        if not self._over:  # Otherwise it has ended, and the final check may have begun another.
            node.hangs.end()

    def _wipe(self) -> None:
        """Delete the disk of a node for good, at most once per run. The node starts again and is refused."""
        nodes = self._dispensable()
        if self._world.configuration is None:
            nodes = self._live()
        if nodes and not self.wiped:
            node = self._rng.choice(nodes)
            self.wiped = node.id
            node.die("with its disk")
            node.wipe()

    def _set_back(self) -> None:
        """Restore an older copy of a node's disk. The node starts once and is refused.

        A node that was refused for this reason does not start again (`storage/rejoin.py`).

        The other nodes must have heard of the life that the copy does not know. Otherwise nobody can detect
        the older copy.
        """
        nodes = [node for node in self._dispensable() if node.copy is not None and self._is_known(node)]
        if nodes and not self.wiped:
            node = self._victim(nodes)
            self.wiped = node.id
            node.die("to be set back")
            node.set_back()
            self._restored, self._restored_lives = node, node.lives

    def _is_known(self, node: SimulatedNode) -> bool:
        life = node.replica.identity.nonce
        return all(peer.replica.newest_life(node.id) == life for peer in self._live() if peer is not node)

    def _lose_and_rejoin(self) -> None:
        """Delete a node's disk. `respraft repair --rejoin` then brings the host back as a new member."""
        nodes = [node for node in self._live() if self.may_lose(node)]
        if nodes:
            node = self._victim(nodes)
            node.die("with its disk")
            self.lose(node)

    def _change_role(self) -> None:
        """Let a learner lose its disk and rejoin, or ask for a demotion or a promotion."""
        configuration = self._world.configuration
        nodes = [node for node in self._live() if self.may_lose(node) and not configuration.is_voter(node.id)]
        if nodes and self._rng.random() < 0.5:
            node = self._rng.choice(nodes)
            node.die("with its disk")
            self.lose(node)
        elif configuration is not None:
            self._operator.change_role(configuration)

    def may_lose(self, node: SimulatedNode) -> bool:
        """Whether a running node may lose its disk and rejoin."""
        return not self._over and len(self._nodes) < NODES_MAX + REJOINS_MAX and node in self._dispensable()

    def lose(self, node: SimulatedNode) -> None:
        """Delete the disk of a node that has died, and let its host rejoin after a random time."""
        node.gone = True
        node.wipe()
        down_us = self._rng.randint(1, self._world.faults.down_ms * 1000)
        self._world.schedule.after(down_us, lambda: self._operator.rejoin(node))

    def _dispensable(self) -> list[SimulatedNode]:
        """Return the members that the cluster can lose: none during a change or while another one is lost."""
        configuration = self._world.configuration
        if configuration is None or self._operator.waiting or self._operator.lost(configuration):
            return []
        ids = [member.id for member in configuration.members]
        everybody = [node for node in self._nodes.values() if not node.gone and node.id in ids]
        if any(not node.up or node.core.configuration != configuration for node in everybody):
            return []
        voters = configuration.voters()
        if len(voters) < 3:
            everybody = [node for node in everybody if self._world.faults.roles and node.id not in voters]
        return everybody if configuration.settled else []

    def _jump(self) -> None:
        if self._rng.random() < 0.3:
            by_ms = self._rng.choice((-3_600_000, -2000, 2000, 3_600_000))
            for each in self._nodes.values():
                each.clock.wall_offset_ms += by_ms
            self._world.say(f"all wall clocks are set by {by_ms} ms")
            return
        node = self._rng.choice(list(self._nodes.values()))
        most_ms = max(100, self._world.faults.wall_spread_ms)
        node.clock.wall_offset_ms += self._rng.randint(-most_ms, most_ms)
        self._world.say(f"n{node.id} has its wall clock set, now {node.clock.wall_offset_ms} ms off")

    def _flush(self) -> None:
        if live := [node for node in self._live() if not node.paused]:
            node = self._rng.choice(live)
            node.give(node.want_flush)

    def depose_leader(self) -> None:
        """Let a leader transfer leadership, die, or lose its network."""
        if leaders := [node for node in self._live() if node.core.role is Role.LEADER]:
            leader, way = self._rng.choice(leaders), self._rng.randrange(3)
            if way == 0:
                self._operator.hand_over(leader, NOBODY)
            elif way == 1:
                leader.die("as the leader", killed=True)
            else:
                self.isolate(leader)

    def isolate(self, node: SimulatedNode) -> None:
        """Cut a node off from its peers for a while."""
        self._cut_links([link for ends, link in self._network.links.items() if node.id in ends])

    def pause(self, node: SimulatedNode) -> None:
        """Stop a node's process for a while."""
        self._pause(node)

    def replace_state(self, node: SimulatedNode) -> None:
        """Let a node get a snapshot now. If it leads, it sends one, and compacts its log."""
        followers = [each for each in self._live() if each.core.role is not Role.LEADER]
        if node not in followers:
            node.give(node.want_flush)
        if followers and len(self._nodes) >= 3:
            self._give_up_state(node if node in followers else self._rng.choice(followers))

    def _give_up_state(self, victim: SimulatedNode | None = None) -> None:
        """Let a node believe that its state is wrong. The leader sends it another one."""
        live = self._live()
        if not live or any(node.replica.snapshots.state_is_wrong for node in live):
            return  # Production replaces a state only if a majority has another one.
        node = victim or self._victim(live)

        def give_up() -> None:
            if node.replica.snapshots.state_is_wrong:
                return  # It was paused, and has been told several times.
            self._world.compare(node)  # The next state must not hide an error in this one.
            node.say("gives up its state")
            node.wake()
            node.replica.give_up_state()

        node.give(give_up)

    def bring_state(self, node: SimulatedNode) -> None:
        """Get another state for a node that has given up its own. It may be in the middle of a turn."""
        self._world.schedule.after(0, partial(self._bring_state, node, node.lives))

    def _bring_state(self, node: SimulatedNode, life: int, handed_over: int = 0) -> None:
        """Do what `services/integrity/consistency_check.py` does until the node has another state."""
        if not (node.up and node.lives == life and node.replica.snapshots.state_is_wrong):
            return
        leader, configuration = self._nodes.get(node.core.leader), node.core.configuration
        if configuration is not None and configuration.voters() == (node.id,):
            node.die("because no other node is left", killed=True)  # It then starts with its own state.
        elif leader is node:
            if node.core.transfer is None:  # The last attempt has ended.
                voters = configuration.voters() if configuration is not None else ()
                self._operator.hand_over(node, successor(node.id, voters, handed_over))
                handed_over += 1
        elif leader is not None and _can_send_state(leader):
            leader.give(partial(leader.states_thread.send, node.id))
        self._world.schedule.after(WANTED_US, lambda: self._bring_state(node, life, handed_over))


def _can_send_state(node: SimulatedNode) -> bool:
    return node.up and node.core.role is Role.LEADER and node.replica.applied_index > 0
