"""One seed: one or two clusters, or two groups, save to the same store. Audits look at it meanwhile.

    faults and writes, with pauses ... a loss, and a new history ... calm: the last write must be restored

Each deletion is checked when it happens (`model.check_deletion`).
"""

import errno
from collections.abc import Callable
from functools import partial

from respraft.backup import log_archive
from respraft.backup.planner import Target
from respraft.config import TICK_MS, RaftConfig
from respraft.config.schema import BackupConfig
from tests.simulation.chaos import SECOND_US
from tests.simulation.restores.audit import Audit
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.course import HEAL_MS, SMALL_LOG, TAGS, Course, is_ready
from tests.simulation.restores.host import Killed
from tests.simulation.restores.model import File, check_deletion, file_of, reachable
from tests.simulation.restores.store import ROOT, Store


class RestoreSimulation(Course):
    option = "restores"
    layouts: tuple[str, ...] = ("one", "one", "two", "sharded")

    def _prepare(self) -> None:
        rng = self.rng
        self.files: dict[str, File] = {}
        """What was written last under each path."""
        self._live: list[Cluster] = []
        self._layout = rng.choice(self.layouts)
        self._keep = rng.choice((1, 2, 2, 3))
        self._failures, self._kills = self._some(0.01, 0.05), self._some(0.03)  # Shares of the requests.
        self._refused_until_us: dict[str, int] = {}  # By kind of request. "": all.
        self._has_faults = False

    def _some(self, *values: float) -> float:
        return self.rng.choice(values) if self.rng.random() < 0.4 else 0.0

    # -- The course of a run -------------------------------------------------------------------------

    def _run(self) -> None:
        rng, time_ms = self.rng, self._ticks * TICK_MS
        if self._layout == "sharded":
            self._create_groups(rng.choice(((1, 1), (1, 3), (3, 1))))
        else:
            self._add("a", rng.choice((1, 3, 3))).boot()
        if self._layout == "two":
            self._add("b", 1).boot()
        self._has_faults = True
        for cluster in self._live:
            self._begin(cluster)
        for fault in (self._refuse, self._freeze, self._stop_node, partial(self._harm, self.store)):
            self._repeat(self._some(0.4, 1.5), fault)
        self._pass_ms(0.7 * time_ms)
        self._audit()
        if self._layout != "sharded" and rng.random() < 0.5:
            self._lose(self._live[0])
        self._pass_ms(0.3 * time_ms)
        self._heal()
        self._audit()

    def _add(self, cluster_id: str, nodes: int, directory: str = ROOT) -> Cluster:
        rng, some = self.rng, self._some
        backup = BackupConfig(
            directory=directory,
            interval_s=rng.choice((1, 1, 2, 60)),
            keep=self._keep,
            archive=True,
            archive_interval_ms=rng.choice((150, 250, 600)),
        )
        cluster = Cluster(
            *(10 * self.seed + len(self.clusters), self.schedule, self.store, cluster_id, backup),
            nodes=nodes,
            raft=RaftConfig(heartbeat_ms=60, election_timeout_ms=300, **rng.choice(({}, SMALL_LOG))),
            crashes=some(0.3, 0.8),
            partitions=some(0.3),
            pauses=some(0.3),
            jumps=some(0.5, 1.5),
            down_ms=rng.choice((50, 1500)),
            long_writes=0.0 if self._layout == "sharded" else some(0.1),
        )
        cluster.trace, cluster.latency_s = self.trace, rng.choice((0.0, 0.02, 0.1))
        self.clusters.append(cluster)
        self._live.append(cluster)
        return cluster

    def _begin(self, cluster: Cluster) -> None:
        """Start its faults, and a client that pauses now and then."""
        rng = self.rng
        pauses, ttls = rng.choice((0.02, 0.1, 0.5)), self._some(0.3)

        def write() -> None:
            if not self._has_faults:
                return
            commands = [self._append(cluster) for _ in range(rng.choice((1, 1, 3)))]
            if rng.random() < ttls:
                commands.append([b"SET", TAGS[cluster.group] + b"ttl", b"1", b"EX", b"9999999"])
            cluster.write(*([[b"FLUSHALL"]] if rng.random() < 0.03 else commands))
            self.schedule.after(rng.random() * (2.5 if rng.random() < pauses else 0.15) * SECOND_US, write)

        cluster.start_faults()
        write()

    def _lose(self, old: Cluster) -> None:
        """Replace a cluster with one that is restored to any entry, or else starts empty."""
        old.end()
        self._live.remove(old)
        new = self._add(old.cluster_id, 1)
        for index in self.rng.choices([0, *old.log.states], k=5):  # Most entries are pruned.
            target = Target(entry=index + 1, history=old.history or "-")
            if states := Audit(self, self.store.copy()).restore(target).states:
                new.found_on(states[0].path, old.log.states[index].values)
                self.counts["restored clusters"] += 1
                break
        new.boot()
        self._begin(new)

    def _heal(self) -> None:
        """End the faults. The newest point must get the last write, although another group is quiet."""
        self.say("faults stop")
        self._has_faults = False
        self.store.cold.clear()
        for path in list(self.store.damaged):  # As an operator does whom `verify` has told.
            self.store.lose(path)
        for cluster in self._live:
            cluster.stop_faults()
        for cluster in self._live:
            cluster.wait(HEAL_MS, partial(is_ready, cluster))
        busy = self.rng.choice(self._live)
        busy.write(self._append(busy))
        self._pass_ms(100)
        busy.wait(HEAL_MS, lambda: list(map(self._is_saved, self._live)))
        if busy.group and not any(each.faults.jumps for each in self._live):
            self._check_quiet_group(busy)

    def _is_saved(self, cluster: Cluster) -> None:
        files = [
            f for f in self.files.values() if f.history == cluster.history and f.path in self.store.files
        ]
        written = max([0, *[index for index, state in cluster.log.states.items() if state.is_write]])
        newest = max([written, *[each.last for each in files]])
        assert newest in reachable(files), f"entry {newest} of {cluster.history} is never saved"

    def _check_quiet_group(self, busy: Cluster) -> None:
        self._pass_ms(log_archive.QUIET_MS + 1200)
        busy.write(self._append(busy))
        self._pass_ms(20)
        busy.wait(HEAL_MS, lambda: list(map(self._is_saved, self._live)))
        [quiet] = [each for each in self._live if each is not busy]
        audit = Audit(self, self.store.copy())
        [own], [other] = (audit.restore(Target(group=each.group)).states for each in (busy, quiet))
        last = quiet.log.states[other.replay.last.entry]
        if other.unix_ms - last.time_ms - last.offset_ms >= log_archive.QUIET_MS:
            states, refusal = audit.restore(Target())
            assert refusal or states[0].unix_ms >= own.unix_ms, "a quiet group holds back the newest point"

    def _audit(self) -> None:
        store = self.store.copy()
        for _ in range(self.rng.choice((0, 0, 1, 5))):
            self._harm(store)
        self.say(
            f"audit of {' '.join(sorted(store.files))}; cold {sorted(store.cold)}, damaged {store.damaged}"
        )
        Audit(self, store).check_all()

    # -- Faults of the store -------------------------------------------------------------------------

    def _repeat(self, rate: float, fault: Callable[[], None]) -> None:
        def strike() -> None:
            if self._has_faults:
                fault()
                self._repeat(rate, fault)

        if rate:
            self.schedule.after(self.rng.expovariate(rate) * SECOND_US, strike)

    def _refuse(self) -> None:
        kind = self.rng.choice(("", "PUT", "GET", "DELETE", "DELETE"))
        self._refused_until_us[kind] = self.schedule.now_us + self.rng.randint(1, 2 * SECOND_US)

    def _freeze(self) -> None:
        """Move the present files of a cluster to a cold storage class for a while, or only its backups."""
        suffix, history = self.rng.choice(("", ".backup")), self.rng.choice(self.clusters).history
        paths = {path for path in self.store.files if history in path and path.endswith(suffix)}
        self.store.cold |= paths
        self.schedule.after(
            self.rng.randint(1, 4 * SECOND_US), partial(self.store.cold.difference_update, paths)
        )

    def _stop_node(self) -> None:
        if hosts := [host for cluster in self._live for host in cluster.hosts.values()]:
            self.rng.choice(hosts).stop()

    def _harm(self, store: Store) -> None:
        """Lose, damage or freeze a file, or all copies of an entry."""
        rng, files = self.rng, [each for each in self.files.values() if each.path in store.files]
        if not files:
            return
        one, how = rng.choice(files), rng.choice(("lost", "damaged", "cold"))
        copies = [
            each for each in files if each.history == one.history and each.after < one.last <= each.last
        ]
        for path in [each.path for each in rng.choice(([one], copies))]:
            self.say(f"{how}: {path}")
            if store is self.store and how != "cold" and self.files[path].is_backup:
                next(each for each in self.clusters if each.history == one.history).allowed.add("missing")
            if how == "lost":
                store.lose(path)
            elif how == "damaged":
                store.damage(path, at_end=rng.random() < 0.5)
            else:
                store.cold.add(path)

    def _before(self, kind: str, path: str) -> None:
        if self._has_faults:
            if self.schedule.now_us < self._refused_until_us.get(kind, 0):
                raise OSError(errno.EACCES, "AccessDenied")
            if self.schedule.now_us < self._refused_until_us.get("", 0) or self.rng.random() < self._failures:
                raise OSError(errno.EIO, "no answer")
        if kind == "DELETE" and path in self.files and path in self.store.files:
            self.counts["deletions"] += 1
            check_deletion(self.files[path], self.files.values(), self.store, self._keep)

    def _after(self, kind: str, path: str) -> None:
        self.say(f"{kind} {path}")
        if kind == "PUT" and (file := file_of(path, self.store.files[path])):
            self.files[path] = file
            self.counts["extra backups"] += file.is_backup and not file.is_regular
        if self._has_faults and self.rng.random() < self._kills:
            raise Killed
        if self._has_faults and self.rng.random() < self._failures:
            raise OSError(errno.EIO, "the answer is lost")
