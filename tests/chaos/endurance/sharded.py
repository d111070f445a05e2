"""Two groups with little data, whose slots move."""

import random
from contextlib import ExitStack
from functools import partial

import redis
from redis.exceptions import ClusterDownError, MovedError, TryAgainError

from respraft.keyspace.slots import slot_of
from tests.chaos.endurance.customer import CLIENTS, Customer
from tests.chaos.endurance.idioms import Idioms
from tests.compat.idioms.crowd import TAG
from tests.integration.commands import done, respraft
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded

BACKUP_S = 60
MOVE_GAP_S = 30


class RetryingCustomer(Customer):
    """Sends each request to any node, until it has a reply. So its script needs RAFT.ONCE."""

    def _ask(self, nodes, words):
        if words[0] == "EVAL":
            words = "RAFT.ONCE", self.tag, self.count, *words

        def ask():
            try:
                return [self._rng.choice(nodes).execute_command(*words)]
            except redis.ConnectionError, MovedError, ClusterDownError, TryAgainError:
                return None
            except redis.ResponseError as error:
                if str(error).startswith("TIMEOUT"):
                    return None
                raise

        [reply] = eventually(ask, what=f"a reply to {words[:3]}")
        return reply


class ShardedRun:
    """Starts the cluster, which ends with `stack`. Each of `tasks` runs until its argument is set.

    Without a proxy, a fault costs replies, which no idiom expects. So the group of the idioms, `spared`, has
    its faults between them.
    """

    def __init__(self, home, options, events, stack):
        backup = {"directory": str(home / "backups"), "interval_s": BACKUP_S, "keep": 3, "archive": True}
        sharded = stack.enter_context(Sharded(home / "live", settings={"backup": backup})).start().create()
        nodes = clients_of(sharded, stack)
        self.groups = list(sharded.groups.values())
        self.proxy = None
        self.customers = [RetryingCustomer(number, options.seed) for number in range(CLIENTS)]
        self.tasks = [partial(each.work, nodes, options.rate / CLIENTS) for each in self.customers]
        self.tasks.append(partial(move, sharded, self.customers, random.Random(options.seed + 1), events))
        self.spared = sharded.groups[first_owner(sharded, slot_of(TAG.encode()))]
        self.idioms = Idioms([node.client_port for node in self.spared.nodes.values()], events)
        self.idioms.warm_up()
        self.tasks.append(self.idioms.work)

    def check_restored(self, home):
        """Restore the newest point, and compare it with what the customers have written."""
        with ExitStack() as stack:
            copy = stack.enter_context(Sharded(home / "copy", nodes=1))
            done("restore", home / "backups", "--dir", home / "restored")
            for number, group in copy.groups.items():
                (home / "restored" / f"group-{number}").rename(group.nodes[1].data)
            done("shard", "repair", *copy.start().addresses())
            for each in self.customers:
                each.check(clients_of(copy, stack))


def move(sharded, customers, rng, events, over):
    """Move the slot of a customer to the other group. An operator repeats a command that a fault ends."""
    slots = [slot_of(each.tag.encode()) for each in customers]
    owners = {slot: first_owner(sharded, slot) for slot in slots}
    while not over.wait(rng.uniform(0, 2 * MOVE_GAP_S)):
        slot = rng.choice(slots)
        owners[slot] = 3 - owners[slot]
        words = "--slots", slot, "--to", owners[slot], "--max-pause", 0
        eventually(lambda: not respraft("shard", "move", sharded.addresses()[0], *words).returncode, 120)  # noqa: B023
        events["moves"] += 1


def first_owner(sharded, slot):
    return 1 if slot <= sharded.map.ranges_of(1)[0].last else 2


def clients_of(sharded, stack):
    groups = sharded.groups.values()
    return [stack.enter_context(group.client(each, protocol=2)) for group in groups for each in group.nodes]
