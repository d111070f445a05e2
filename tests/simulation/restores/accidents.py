"""One seed of accidents to disks and to the backup directory, mixed with harmless acts.

    a site with backups ... an act ... perhaps the operator's answer ... an act ... the answer: all is green

`ledger.py` checks each change of the store. `tools.py` checks that green means safe.
"""

import errno
import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

from respraft.config import RaftConfig
from respraft.config.buckets import SCHEME
from respraft.config.schema import BackupConfig
from tests.simulation.chaos import SECOND_US
from tests.simulation.node import SimulatedNode
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.course import Course, is_ready
from tests.simulation.restores.host import Killed
from tests.simulation.restores.images import Image
from tests.simulation.restores.ledger import Ledger
from tests.simulation.restores.store import ROOT
from tests.simulation.restores.tools import Site, Tools, findings, history_in_status, statuses

NOTICE_MS: Final = 1000
"""A node learns of an accident at its next listing. So `status` may stay green for so long."""

HEAL_MS: Final = 8000
SITES_MAX: Final = 3

SHORT_LOG: Final = {"compact_entries": 2, "keep_entries": 0, "keep_bytes": 0}
"""Such a log no longer has the entries with which the backups are compared."""


class AccidentSimulation(Course):
    option = "accidents"
    sharded_share = 0.25
    busy_share = 0.6
    blind_share = 0.25
    """Of the clones and rollbacks that start without the store."""
    intervals_s: tuple[int, ...] = (1, 1, 2, 60)
    only = ""
    """The method of the only act. Mutations that seldom show set these."""

    def _prepare(self) -> None:
        rng = self.rng
        self._ledger = Ledger(self.store)
        self._naming = random.Random(f"host names {self.seed}")
        self._sites: list[Site] = []
        self._cut_until_us: dict[Cluster, int] = {}
        self._backup = BackupConfig(
            directory=ROOT,
            interval_s=rng.choice(self.intervals_s),
            keep=rng.choice((1, 2, 2, 3)),
            archive=rng.random() < 0.6,
            archive_interval_ms=rng.choice((150, 250, 600)),
        )
        self._raft = RaftConfig(heartbeat_ms=80, election_timeout_ms=400, **rng.choice(({}, SHORT_LOG)))
        self._scheme = rng.choice(("", "", SCHEME))
        self._is_rough = rng.random() < 0.3  # Nodes and requests fail by chance, too.
        self._has_faults = self._has_lost_files = False
        self._busy: list[Cluster] = []

    # -- The course of a run -------------------------------------------------------------------------

    def _run(self) -> None:
        rng = self.rng
        harmless = [self._crash, self._reboot, self._upgrade, self._move_bucket, self._expire]
        harmless += [self._replace_disk]
        accidents = [*[self._clone] * 3, *[self._roll_back] * 2, *[self._unmount] * 2, self._delete]
        acts = rng.choice((harmless, accidents, harmless + accidents, harmless + accidents))
        acts = [getattr(self, self.only)] if self.only else acts
        if rng.random() < self.sharded_share:
            site = self._create_groups(rng.choice((*[(1, 1)] * 4, (1, 3), (3, 1))))
        else:
            site = [self._add("a", rng.choice((1, 1, 3)))]
            site[0].boot()
        self._begin(site)
        self._wait(self._is_safe)
        self._idle()
        for left in reversed(range(rng.randint(1, 3))):
            self._has_faults = self._is_rough
            act, site = rng.choice(acts), rng.choice(self._sites)
            is_renamed = act == self._reboot and acts != harmless and self._naming.random() < 0.7
            (self._rename if is_renamed else act)(site)
            self._idle()
            self._check_green()
            if not left or rng.random() < 0.25:
                self._answer()
        self._check_end()

    def _add(self, cluster_id: str, nodes: int, directory: str = ROOT) -> Cluster:
        directory = self._scheme + directory.removeprefix(SCHEME)
        number, backup = len(self.clusters), replace(self._backup, directory=directory)
        cluster = Cluster(
            *(100 * self.seed + number, self.schedule, self.store, cluster_id, backup),
            nodes=nodes,
            raft=self._raft,
        )
        cluster.name, cluster.trace = f"{cluster_id}.{number}", self.trace
        cluster.latency_s = self.rng.choice((0.0, 0.01, 0.03))
        self.clusters.append(cluster)
        return cluster

    def _begin(self, site: Site) -> None:
        def write(cluster: Cluster) -> None:
            if cluster in self._busy and cluster.present:
                cluster.write(self._append(cluster))
            if self._has_faults and cluster.hosts and self.rng.random() < 0.03:
                self.rng.choice((cluster.chaos._crash, cluster.chaos._partition))()
            self.schedule.after(self.rng.random() * 0.5 * SECOND_US, partial(write, cluster))

        self._sites.append(site)
        for cluster in site:
            cluster.site = site
            write(cluster)

    def _live(self) -> list[Cluster]:
        return [cluster for site in self._sites for cluster in site]

    def _idle(self) -> None:
        """Let some time pass, in which some clusters get writes."""
        self._busy = [each for each in self._live() if self.rng.random() < self.busy_share]
        self._pass_ms(self.rng.random() * self.rng.choice((100, 1200, 2500)))

    def _wait(self, condition: Callable[[], None], most_ms: float = HEAL_MS) -> None:
        """The pauses grow, because a restore takes more real time than a second of a cluster does."""
        pause_ms = 200.0
        while most_ms > 0:
            try:
                return condition()
            except AssertionError:
                self._pass_ms(min(pause_ms, most_ms))
                most_ms, pause_ms = most_ms - pause_ms, 1.4 * pause_ms
        return condition()

    def _did(self, act: str, site: Site) -> None:
        self.say(f"ACT {site[0].name}: {act}")
        self.counts[act] += 1

    def _allow(self, *alarms: str) -> None:
        """An accident has happened. Until the next answer, these fields of `BackupStatus` may report it."""
        for cluster in self._live():
            cluster.allowed |= {*alarms}

    # -- Checks --------------------------------------------------------------------------------------

    def _check_green(self) -> None:
        """If `status` and `verify` are green, a restore gives the data of that site."""

        def check(site: Site) -> None:
            if not any(findings(site)):
                tools = Tools(self.store)
                why = tools.wrong_restore(site)
                own = history_in_status(site[0]) if len(site) == 1 else ""  # Another one excuses nothing.
                assert not why or tools.verify(own), f"false green: {why}"
                self.counts["caught by verify" if why else "green restores"] += 1

        for site in self._sites:
            self._wait(partial(check, site), NOTICE_MS if site[0].allowed else 0)

    def _is_safe(self) -> None:
        for site in self._sites:
            assert not (why := next(findings(site), "")), f"it never ends green: {why}"
            for cluster in site:
                assert all(each.age_ms is not None for each in statuses(cluster)), "a node has no backup"
            assert not (why := Tools(self.store).wrong_restore(site)), f"it never ends safe: {why}"

    def _has_parted(self) -> None:
        """Each cluster saves under one name of its own."""
        for cluster in self._live():
            is_ready(cluster)
        names = [{each.history for each in statuses(cluster)} for cluster in self._live()]
        assert all(len(each) == 1 for each in names), f"members have different histories: {names}"
        assert len(set().union(*names)) == len(names), f"clusters share a history: {names}"

    def _answer(self) -> None:
        """Mend the mounts, and answer once on each site."""
        self.say("ACT faults stop")
        self._has_faults, self._busy, self._cut_until_us = False, [], {}
        for cluster in self._live():
            cluster.network.heal_all()
            for machine in cluster.machines.values():
                machine.has_mount = True
        self._wait(self._has_parted)
        if any(each.allowed for each in self._live()):
            self._pass_ms(2 * NOTICE_MS)
            self._check_green()
            self._check_reports()
            for site in self._sites:
                self._did("answers", site)
            for host in [host for cluster in self._live() for host in cluster.hosts.values()]:
                host.accept()
            self._pass_ms(100)
        self._wait(self._is_safe)
        for cluster in self._live():
            cluster.allowed, cluster.answered_history = set(), history_in_status(cluster)

    def _check_reports(self) -> None:
        """Both sides report a new branch."""
        for cluster in self._live():
            if (name := history_in_status(cluster)) not in (cluster.history, cluster.answered_history):
                self.counts["branches"] += 1
                for other in [each for each in self._live() if each.group == cluster.group]:
                    assert any(name in each.unanswered for each in statuses(other)), (
                        f"{other.name} does not report the branch {name}"
                    )

    def _check_end(self) -> None:
        """Nodes prune again, a last write is saved, and `verify` passes."""

        def check() -> None:
            for cluster in self._live():
                files = [each.file for each in self._ledger.present(history_in_status(cluster))]
                for node in cluster.present:
                    kept = sum(each.is_regular and each.node_id == node.id for each in files)
                    assert kept <= self._backup.keep, f"{cluster.name} n{node.id} never prunes"
                written = max([0, *[at for at, each in cluster.log.states.items() if each.is_write]])
                if self._backup.archive or self._backup.interval_s < 60:
                    assert max(files).last >= written, f"entry {written} of {cluster.name} is never saved"
            self._is_safe()
            if not self._has_lost_files:
                assert not (problems := Tools(self.store).verify()), f"a false alarm of verify: {problems}"

        for cluster in self._live():
            cluster.write(self._append(cluster))
        self._pass_ms(100)
        self._wait(check)

    def _before(self, kind: str, path: str) -> None:
        is_cut_off = self.schedule.now_us < self._cut_until_us.get(self.store.user.cluster, 0)
        if is_cut_off or (self._has_faults and self.rng.random() < 0.005):
            raise OSError(errno.EIO, "no answer")
        if kind in ("PUT", "DELETE") and path in self.store.files:
            self._ledger.check_change(kind, path)

    def _after(self, kind: str, path: str) -> None:
        self.say(f"{self.store.user} {kind} {path}")
        if kind == "PUT":
            self._ledger.add(path)
        if self._has_faults and self.rng.random() < 0.03:
            raise self.rng.choice((Killed(), OSError(errno.EIO, "the answer is lost")))

    # -- Harmless acts -------------------------------------------------------------------------------

    def _some_nodes(self, site: Site) -> list[SimulatedNode]:
        return self.rng.choice((_nodes(site), [self.rng.choice(_nodes(site))]))

    def _stop(self, nodes: list[SimulatedNode], *, cleanly: bool) -> None:
        """They stay down until `_start`."""
        for node in nodes:
            node.gone = True
            if node.up and cleanly:
                node.world.hosts[node.id].stop()
            elif node.up:
                node.die("its power fails")
        while any(node.up for node in nodes):
            self._pass_ms(20)

    def _start(self, nodes: list[SimulatedNode]) -> None:
        for node in nodes:
            node.gone = False
            node.world.chaos.boot(node)

    def _let_nodes_look(self, site: Site) -> None:
        """Wait until each has seen its backups. Before that, a new data directory cannot miss them."""

        def check() -> None:
            for cluster in site:
                is_ready(cluster)
                assert all(each.age_ms is not None for each in statuses(cluster)), "a node has no backup"

        had_faults, self._has_faults = self._has_faults, False
        self._wait(check)
        self._pass_ms(NOTICE_MS / 2)
        self._has_faults = had_faults

    def _crash(self, site: Site) -> None:
        self._did("crashes", site)
        for node in self._some_nodes(site):
            if node.up:
                node.die("killed", killed=True)

    def _reboot(self, site: Site) -> None:
        """To a node, a move to another host with the same name is the same."""
        self._did("reboots or moved hosts", site)
        self._stop(nodes := self._some_nodes(site), cleanly=self.rng.random() < 0.5)
        for node in nodes:
            node.world.machines[node.id].boots += 1
        self._idle()
        self._start(nodes)

    def _upgrade(self, site: Site) -> None:
        """The older release has no memory, and knows no branches."""
        if any(each.parent or each.allowed for each in self.clusters):
            return
        self._did("lost memories", site)
        self._stop(nodes := self._some_nodes(site), cleanly=self.rng.random() < 0.5)
        for node in nodes:
            node.world.machines[node.id].memory.files.clear()
        if nodes == _nodes(site) and self.rng.random() < 0.5:
            self._remove([path for path in self.store.files if "/.witness" in path])
        self._start(nodes)

    def _move_bucket(self, site: Site) -> None:
        """Copy the files, with the hidden ones or without, and change `backup.directory`."""
        if len(self._sites) > 1 or site[0].allowed:
            return
        self._did("moved buckets", site)
        self._stop(nodes := _nodes(site), cleanly=True)
        if self.rng.random() < 0.3:
            self._remove([path for path in self.store.files if "/." in path])
        self.store.moves += 1
        self._start(nodes)

    def _replace_disk(self, site: Site) -> None:
        for cluster in site:
            if nodes := [node for node in cluster.present if node.up and cluster.may_lose(node)]:
                self._did("replaced disks", site)
                self._stop([node := self.rng.choice(nodes)], cleanly=False)
                node.wipe()
                cluster.operator.rejoin(node)
                self._wait(partial(_has_rejoined, cluster))

    def _expire(self, site: Site) -> None:
        """A lifecycle rule deletes all files that are older than each node's newest backup."""
        now_us = self.schedule.now_us
        for each in self._sites:
            self._let_nodes_look(each)
        written = {path: self._ledger.written[path] for path in self.store.files}
        backups = [
            each for each in written.values() if each.file and each.file.is_backup and each.time_us < now_us
        ]
        newest = {(each.cluster, each.file.node_id): each.time_us for each in backups}
        until_us = min(newest.get((c, node.id), 0) for c in self._live() for node in c.present)
        if paths := [path for path, each in written.items() if each.time_us < until_us]:
            self._did("expiries", site)
            self._has_lost_files = True
            self._remove(paths)

    def _remove(self, paths: list[str]) -> None:
        for path in paths:
            self.say(f"removed: {path}")
            self.store.remove(path)

    # -- Accidents -----------------------------------------------------------------------------------

    def _snapshot(self, site: Site, *, stopped: bool) -> list[Image]:
        nodes = {cluster: cluster.present for cluster in site}
        if stopped:
            self._stop(_nodes(site), cleanly=True)
        self.say(f"ACT {site[0].name}: a snapshot")
        return [Image(cluster, nodes[cluster]) for cluster in site]

    def _go_on(self, site: Site, nodes: list[SimulatedNode]) -> None:
        """Let a snapshot grow old."""
        self._start(nodes)
        self._idle()
        if self.rng.random() < 0.3:
            self.rng.choice((self._crash, self._reboot, self._expire, self._delete, self._unmount))(site)

    def _start_from(self, images: list[Image], *, in_place: bool = False, may_be_blind: bool = True) -> None:
        site, host = [], "" if in_place or self._naming.random() < 0.3 else self._new_host()
        for image in images:
            old = image.source
            site.append(new := self._add(old.cluster_id, old.faults.nodes, old.backup.directory))
            image.put_on(new, in_place=in_place, host=host)
            new.boot()
        self._begin(site)
        self._allow("history", "unanswered", "missing", "moved")
        if not may_be_blind or self.rng.random() >= self.blind_share:
            return
        if self._scheme:
            self._cut_off(site)
        elif all(each.knew_backups for each in images):
            self._did("boots without the mount", site)
            self._has_lost_files = True
            for node in _nodes(site):
                node.world.machines[node.id].has_mount = False

    def _new_host(self) -> str:
        return f"host-{self._naming.getrandbits(32)}"

    def _rename(self, site: Site) -> None:
        """To a node, this is a copy whose original never returns."""
        self._let_nodes_look(site)
        self._did("new host names", site)
        self._stop(nodes := self._some_nodes(site), cleanly=self.rng.random() < 0.5)
        self._allow("moved")
        for node in nodes:
            node.world.machines[node.id].host = self._new_host()
        self._start(nodes)
        if self.rng.random() < 0.5:
            self._idle()
            self._crash(site)

    def _clone(self, site: Site) -> None:
        if len(self._sites) >= SITES_MAX:
            return
        nodes, how = _nodes(site), self.rng.choice(("live", "live", "stopped", "early"))
        images = self._snapshot(site, stopped=how != "live")
        if how != "early":  # An early clone starts before the original.
            self._go_on(site, nodes)
        kept = []
        if (
            how != "early"
            and not (self._is_rough or site[0].allowed or self._cut_until_us)
            and self.rng.random() < 0.4
        ):
            self._let_nodes_look(site)
            kept = list(map(history_in_status, site))
        self._did(f"{how} clones", site)
        self.counts["clones of copies"] += site[0].parent is not None
        self._start_from(images, may_be_blind=not kept)
        if kept:
            self._wait(self._has_parted)
            assert kept == list(map(history_in_status, site)), "a running original loses its history"
        if how == "early":
            self._idle()
            self._start(nodes)

    def _roll_back(self, site: Site) -> None:
        nodes = _nodes(site)
        images = self._snapshot(site, stopped=self.rng.random() < 0.5)
        self._go_on(site, nodes)
        self._stop(nodes, cleanly=self.rng.random() < 0.5)
        self._sites.remove(site)
        self._ledger.ended += site
        self._did("rollbacks", site)
        self._start_from(images, in_place=self.rng.random() < 0.5)

    def _unmount(self, site: Site) -> None:
        if self._scheme:
            self._cut_off(site)
            return
        self._let_nodes_look(site)
        nodes, at_boot = self._some_nodes(site), self.rng.random() < 0.5
        machines = [node.world.machines[node.id] for node in nodes]
        if at_boot:
            self._stop(nodes, cleanly=self.rng.random() < 0.5)
        self._did("boots without the mount" if at_boot else "vanished mounts", site)
        self._allow("missing")
        self._has_lost_files = True
        for machine in machines:
            machine.has_mount, machine.boots = False, machine.boots + at_boot
        self._start(nodes)
        if self.rng.random() < 0.5:
            self._idle()
            self._check_green()
            self.say("ACT the mounts return")
            for machine in machines:
                machine.has_mount = True

    def _cut_off(self, site: Site) -> None:
        """The bucket does not answer this site for a while."""
        self._did("outages of the bucket", site)
        self._cut_until_us |= dict.fromkeys(site, self.schedule.now_us + self.rng.randrange(4 * SECOND_US))

    def _delete(self, site: Site) -> None:
        """Delete all files of a kind, the newest ones, or any."""
        rng, part = self.rng, self.rng.choice(("", "", ".backup", "/archive/", "/.witness"))
        if paths := [path for path in self.store.files if part in path]:
            self._did("deletions", site)
            self._allow("missing")
            self._has_lost_files = True
            some = rng.randint(1, len(paths))
            self._remove(rng.choice((paths, paths[-1:], paths[-some:], rng.sample(paths, some))))


def _nodes(site: Site) -> list[SimulatedNode]:
    return [node for cluster in site for node in cluster.present]


def _has_rejoined(cluster: Cluster) -> None:
    assert not cluster.operator.rejoining(), "the node with the new disk never becomes a voter"
