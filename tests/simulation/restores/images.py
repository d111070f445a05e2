"""Snapshots of all volumes of a cluster, from which clones start and to which clusters are rolled back."""

from typing import NamedTuple

from msgspec import msgpack

from tests.simulation.node import DiskCopy, SimulatedNode
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.store import Store


class _Volume(NamedTuple):
    node: SimulatedNode
    disk: DiskCopy
    memory: Store
    host: str
    trusted_us: int


class Image:
    """All volumes at one moment. That of a running node has what a power failure would leave."""

    def __init__(self, cluster: Cluster, nodes: list[SimulatedNode]) -> None:
        self.source = cluster
        self._taken_us = cluster.schedule.now_us
        self._log, self._configuration = cluster.log.copy(), cluster.configuration
        self._volumes = [
            _Volume(node, _copy_of(node), machine.memory.copy(), machine.host, machine.trusted_us)
            for node in nodes
            for machine in [cluster.machines[node.id]]
        ]
        self.knew_backups = all(b'.backup"' in each.memory.files.get("memory", b"") for each in self._volumes)

    def put_on(self, new: Cluster, *, in_place: bool, host: str = "") -> None:
        """Give the volumes to a cluster that has not started. `in_place`: on the same machines.

        Without `host`, the machines have the names that the volumes know.
        """
        source = self.source
        new.parent, new.parted_us = source, self._taken_us
        new.log, new.configuration = self._log.copy(), self._configuration
        new.group, new.sharded_index, new.history = source.group, source.sharded_index, source.history
        new.answered_history = source.answered_history
        for node in new.nodes.values():
            node.gone = True
        for old, disk, memory, old_host, trusted_us in self._volumes:
            if old.id not in new.nodes:
                new.nodes[old.id] = new._make_node(old.id, ())
                new.network.add(old.id)
            node = new.nodes[old.id]
            node.gone, node.incarnation = False, old.incarnation
            node.disk.content += disk.log
            node.disk.synced_bytes, node.disk.mark = len(disk.log), disk.mark
            node.states = {disk.state_number: node.new_state(disk.state)}
            if in_place:
                new.machines[old.id] = source.machines[old.id]
                new.machines[old.id].root_disk = Store()
            machine = new.machines[old.id]
            knows_host = b'"place"' in memory.files.get("memory", b"")  # An older release has not noted it.
            machine.host = host if host and knows_host else old_host
            machine.memory, machine.trusted_us = memory.copy(), trusted_us


def _copy_of(node: SimulatedNode) -> DiskCopy:
    log, number = bytes(node.disk.content[: node.disk.synced_bytes]), node.log.state_number()
    return DiskCopy(log, node.disk.mark, number, msgpack.encode(node.states[number]._disk))
