"""A sharded cluster of real processes: a `Cluster` for each group."""

import json
from contextlib import ExitStack, closing
from itertools import count

import redis

from respraft.cli.shard.groups import create
from respraft.keyspace.slots import slot_of
from respraft.net.client import Server
from tests.chaos.proxy import Proxy, Rule
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK


class Sharded:
    """Groups are numbered from 1. Use it as a context manager."""

    def __init__(self, directory, groups=2, *, settings=None, **options):
        """`options` are those of `Cluster`. Nothing runs before `start`."""
        settings = merged(PATIENT, settings or {})
        self.groups = {
            number: Cluster(directory / f"group-{number}", settings=settings, **options)
            for number in range(1, groups + 1)
        }
        self.map = None

    def __getitem__(self, number):
        return self.groups[number]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with ExitStack() as stack:
            for group in self.groups.values():
                stack.callback(group.close)

    def start(self):
        """Start all nodes, and wait until they are ready. They form no sharded cluster yet."""
        for group in self.groups.values():
            for node_id in group.nodes:
                group.launch(node_id)
        for group in self.groups.values():
            group.wait_ready()
        return self

    def create(self, *slots):
        """Do what `respraft shard create` does."""
        self.map = create([Server(host=LOOPBACK, port=self.port(number)) for number in self.groups], slots)
        return self

    def port(self, number, node_id=None):
        """Return the client port of a node, or of a living one."""
        group = self.groups[number]
        return group.nodes[node_id or group.living()[0]].client_port

    def addresses(self):
        """Return one living node of each group."""
        return [f"{LOOPBACK}:{self.port(number)}" for number in self.groups]

    def key_of(self, number, prefix="k"):
        """Return a key that belongs to a group."""
        ranges = self.map.ranges_of(number)
        keys = (f"{prefix}{each}" for each in count())
        return next(key for key in keys if any(r.first <= slot_of(key.encode()) <= r.last for r in ranges))

    def client(self, **options):
        """Return redis-py in Cluster mode."""
        nodes = [node for group in self.groups.values() for node in group.nodes.values()]
        seeds = [redis.cluster.ClusterNode(LOOPBACK, node.client_port) for node in nodes]
        return redis.RedisCluster(startup_nodes=seeds, **{"socket_timeout": 60, **options})

    def wait_until_known(self, number, *, by):
        """Wait until all living nodes of the group `by` name the present leader of a group."""

        def is_known(node_id):
            leader = f"{LOOPBACK}:{self.port(number, self[number].leader())}"
            with self[by].client(node_id) as client:
                try:
                    client.get(self.key_of(number))
                except redis.exceptions.MovedError as moved:
                    return f"{moved.host}:{moved.port}" == leader
            raise AssertionError(f"group {by} serves a key of group {number}")

        eventually(lambda: all(map(is_known, self[by].living())))


class Stoppable(Sharded):
    """Two groups of one node, of which a test can pause one in the middle of a move."""

    def __init__(self, directory, **options):
        self._network = network = Proxy(0)
        super().__init__(directory, nodes=1, between=lambda node: network.open(node.peer_port), **options)

    def __exit__(self, *_):
        with closing(self._network):
            super().__exit__()

    def pause_in_move(self, number, plan):
        """Let group 1 begin a plan, and pause a group when group 2 has the first of many pieces.

        Each piece takes a round trip. So on a slow network, the move stays open for many seconds.
        """
        self._network.set([(0, 0)], Rule(delay_s=0.1))  # Links between groups name no nodes.
        with self[1].client(1) as source, self[2].client(1) as target:

            def move():
                return json.loads(target.execute_command("RAFT.SHARD", "STATUS"))["map"]["move"]

            source.execute_command("RAFT.SHARD", "PLAN", plan)
            began = eventually(move)
            self[number].pause(1)
        assert began["phase"] == "staged"
        self._network.heal(reset=False)
