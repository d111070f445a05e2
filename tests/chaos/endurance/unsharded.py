"""One group with more data than memory, used through the proxy.

No client retries or reconnects, so any error or closed connection is an anomaly.
"""

import random
from collections import Counter
from functools import partial
from hashlib import shake_128

from benchmarks.soak import MIB
from tests.chaos.endurance.customer import CLIENTS, Customer
from tests.chaos.endurance.idioms import Idioms
from tests.integration.cluster import Cluster
from tests.integration.commands import done
from tests.integration.proxy.harness import ProxyProcess, addresses_of

MEMORY = {"node": {"memory_bytes": 512 * MIB}}
BACKUP_S = 450
"""Two backups in each quarter of an hour."""
VALUE_BYTES = 1000
READS = 10
"""Random keys that each step reads. They fill the caches in the first minutes."""
BATCH = 1000
MESSAGE_S = 60
IDIOMS_DB = 1
"""Idioms scan their database, so it is not that of the large data."""


class PlainCustomer(Customer):
    """Sends each request once. It also reads and overwrites its share of the large data."""

    def __init__(self, number, seed, keys):
        super().__init__(number, seed)
        self._numbers = range(keys)
        self._versions = Counter()

    def load(self, client):
        for first in self._numbers[::BATCH]:
            client.mset(self._data(self._numbers[first : first + BATCH]))

    def check_all(self, nodes):
        self.check(nodes)
        for first in self._numbers[::BATCH]:
            self._read(nodes, self._numbers[first : first + BATCH])

    def _step(self, nodes):
        super()._step(nodes)
        number = self._rng.choice(self._numbers)
        [(key, old)] = self._data([number]).items()
        self._versions[number] += 1
        self._expect(nodes, old, "GETSET", key, self._data([number])[key])
        self._read(nodes, self._rng.choices(self._numbers, k=READS))

    def _read(self, nodes, numbers):
        data = self._data(numbers)
        self._expect(nodes, list(data.values()), "MGET", *data)

    def _data(self, numbers):
        """Return keys with their present values, which cannot be compressed."""
        versions = {f"{self.tag}data:{number:08}": self._versions[number] for number in numbers}
        return {key: shake_128(f"{key} {at}".encode()).digest(VALUE_BYTES) for key, at in versions.items()}

    def _ask(self, nodes, words):
        [client] = nodes
        return client.execute_command(*words)


class UnshardedRun:
    """Like `ShardedRun`."""

    def __init__(self, home, options, events, stack):
        keys = max(1, int(options.gb * 1e9 / VALUE_BYTES / CLIENTS))
        self.customers = [PlainCustomer(number, options.seed, keys) for number in range(CLIENTS)]
        cluster = stack.enter_context(Cluster(home / "live", settings=MEMORY)).start()
        self.groups = [cluster]
        self.proxy = stack.enter_context(ProxyProcess(addresses_of(cluster)))
        connect = partial(self.proxy.client, protocol=2, single_connection_client=True)
        with connect() as client:
            for each in self.customers:
                each.load(client)
        # A leak could hide in the memory that the load has freed, so the run begins with new processes.
        backup = {"directory": str(home / "backups"), "interval_s": BACKUP_S, "keep": 2, "archive": True}
        for node_id in cluster.nodes:
            assert not cluster.stop(node_id), f"node {node_id} stops with an error"
            cluster.configure(node_id, backup=backup)
            cluster.start()
        proxies = self.proxy, stack.enter_context(ProxyProcess(addresses_of(cluster)))
        self.idioms = Idioms([each.port for each in proxies], events, db=IDIOMS_DB, proxies=proxies)
        self.spared = None
        self.idioms.warm_up()
        rate = options.rate / CLIENTS
        self.tasks = [partial(each.work, [stack.enter_context(connect())], rate) for each in self.customers]
        self.tasks.append(partial(pass_jobs, connect, random.Random(options.seed + 1), rate, events))
        self.tasks.append(self.idioms.work)

    def check_restored(self, home):
        """Restore the newest point, and compare every key with what the customers have written."""
        with Cluster(home / "copy", nodes=1, settings=MEMORY) as copy:
            done("restore", home / "backups", "--dir", copy.nodes[1].data)
            with copy.start().client(1, protocol=2) as client:
                for each in self.customers:
                    each.check_all([client])


def pass_jobs(connect, rng, rate, events, over, queue="jobs"):
    """Send each job in a transaction on a new connection, to a blocked worker and to a subscriber."""
    with connect() as worker, worker.pubsub() as subscriber:
        subscriber.subscribe(queue)
        assert subscriber.get_message(timeout=MESSAGE_S)["type"] == "subscribe"
        while not over.is_set():
            events["jobs"] += 1
            job = b"%d" % events["jobs"]
            worker.connection.send_command("BLPOP", queue, 0)
            over.wait(rng.expovariate(rate))
            with connect(single_connection_client=False) as producer:
                producer.pipeline().rpush(queue, job).publish(queue, job).execute()
            popped, message = worker.connection.read_response(), subscriber.get_message(timeout=MESSAGE_S)
            assert popped == [queue.encode(), job], f"the worker gets {popped}, and not job {job}"
            assert message and message["data"] == job, f"the subscriber gets {message}, and not job {job}"
