"""Which cluster has written each file, and what it may do to those of its relatives.

A clone, and a cluster after a rollback, are other `Cluster`s than the original. Their nodes do not know that.
The ledger reads no marks, and shares no code with `backup/ownership.py`.
"""

from typing import NamedTuple

from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.model import File, file_of
from tests.simulation.restores.store import Store


class Written(NamedTuple):
    cluster: Cluster
    time_us: int
    file: File | None
    """None: it has no data, as a mark or a list of backups."""
    host: str

    def is_of(self, cluster: Cluster) -> bool:
        """Tell whether a cluster has written it, or an ancestor before they parted."""
        if cluster is self.cluster:
            return True
        return cluster.parent is not None and self.time_us <= cluster.parted_us and self.is_of(cluster.parent)

    def fits(self, cluster: Cluster) -> bool:
        """Tell whether it ends with an entry of a cluster's log."""
        last = self.file.last if self.file else 0
        return cluster.log.entries.get(last) == self.cluster.log.entries.get(last)


class Ledger:
    def __init__(self, store: Store) -> None:
        self.written: dict[str, Written] = {}
        """By path."""
        self.ended: list[Cluster] = []
        """Those that were rolled back. If that has lost no saved entry, the successor takes their files."""
        self._store = store

    def present(self, history: str) -> list[Written]:
        """Return the backups and segments of a history that are in the store."""
        found = [self.written[path] for path in self._store.files]
        return [each for each in found if each.file and each.file.history == history]

    def check_change(self, kind: str, path: str) -> None:
        """A node is about to overwrite or delete a file."""
        host, old = self._store.user, self.written[path]
        is_heir = old.cluster in self.ended and old.fits(host.cluster)
        assert old.is_of(host.cluster) or is_heir, (
            f"a foreign file: {host} does {kind} {path} of {old.cluster.name}"
        )
        is_trusted = old.host == host.machine.host or old.time_us <= host.machine.trusted_us
        assert kind == "PUT" or is_trusted, f"an inherited file: {host} deletes {path} of host {old.host}"
        if old.file and (old.file.is_backup or old.file.after < old.file.last) and kind == "DELETE":
            status = host.backups.status()
            assert not (status.unanswered or status.missing), f"in a conflict, {host} deletes {path}"

    def add(self, path: str) -> None:
        """A node has written a file."""
        cluster, file = self._store.user.cluster, file_of(path, self._store.files[path])
        self.written[path] = new = Written(
            cluster, cluster.schedule.now_us, file, self._store.user.machine.host
        )
        for old in self.present(file.history) if file else ():
            assert old.fits(cluster) or new.fits(old.cluster), (
                f"a mixed history: {path} of {cluster.name} is beside {old.file.path} of {old.cluster.name}"
            )
