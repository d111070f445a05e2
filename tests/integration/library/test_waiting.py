"""`watch` and `leading`, with threads and with asyncio."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

import respraft
from respraft.testing import Cluster
from tests.integration.library.machines import Bank, alone
from tests.integration.ports import LOOPBACK, free_ports


@pytest.mark.quick
def test_a_watch_yields_only_changes_and_ends_with_its_node():
    with Cluster(Bank) as cluster, ThreadPoolExecutor() as pool:
        cluster[1].call(Bank.add, "ada", 1)
        balances = cluster[2].watch(Bank.balance, "ada")
        assert next(balances) == 1
        waiting = pool.submit(next, balances)
        cluster[1].call(Bank.add, "bob", 1)
        with pytest.raises(respraft.CommandError):
            cluster[1].call(Bank.crash)
        cluster[1].call(Bank.add, "ada", 1)
        assert waiting.result() == 2
        for _ in range(3):
            cluster[2].call(Bank.add, "ada", 1)
        assert next(balances) == 5
        waiting = pool.submit(next, balances)
        cluster[2].discard_state()
        cluster.stop(2)
        assert isinstance(waiting.exception(), respraft.Stopped)
        with pytest.raises(TypeError, match="add is a write"):
            cluster[1].watch(Bank.add, "ada", 1)


def test_a_watch_sees_a_result_that_changes_with_the_time(tmp_path):
    class Timer(respraft.Machine):
        @respraft.read
        def now(self, context) -> int:
            return context.time_ms

    with alone(Timer(), tmp_path) as node:
        times = node.watch(Timer.now)
        assert next(times) < next(times)


def test_a_watch_sees_a_new_order_of_a_dict(tmp_path):
    class Turns(Bank):
        @respraft.write
        def touch(self, context, name: str) -> None:
            self.balances[name] = self.balances.pop(name, 0)

        @respraft.read
        def all(self, context) -> dict[str, int]:
            return self.balances

    with alone(Turns(), tmp_path) as node:
        results, orders = node.watch(Turns.all), []
        for name in "aba":
            node.call(Turns.touch, name)
            orders.append("".join(next(results)))
        assert orders == ["a", "ab", "ba"]


def test_several_threads_may_stop_a_node(tmp_path):
    node = alone(Bank(), tmp_path)
    for total in (1, 2):
        node.start()
        assert node.call(Bank.add, "ada", 1) == total
        with ThreadPoolExecutor() as pool:
            list(pool.map(respraft.Node.stop, [node] * 4))


def test_a_thread_leads_with_a_rising_token_and_its_watch_ends_with_the_leadership():
    def lead_once(node_id):
        with cluster[node_id].leading() as lead:
            seen = []
            for balance in cluster[node_id].watch(Bank.balance, "ada"):
                assert lead.active
                seen.append(balance)
                cluster[node_id].transfer_leadership(node_id % 2 + 1)
            assert not lead.active
            return lead.token, seen

    with Cluster(Bank, size=2) as cluster, ThreadPoolExecutor() as pool:
        first = cluster.leader()
        later = pool.submit(lead_once, first % 2 + 1)
        (token, seen), (next_token, _) = lead_once(first), later.result()
        assert (seen, token < next_token) == ([0], True)


@contextlib.asynccontextmanager
async def two_nodes(directory):
    members = [respraft.Member(n, f"{LOOPBACK}:{port}") for n, port in enumerate(free_ports(2), 1)]
    settings = [
        respraft.Configuration(id=n, directory=directory / str(n), members=members, timeout_s=60)
        for n in (1, 2)
    ]
    async with (
        respraft.AsyncNode(Bank(), settings[0]) as first,
        respraft.AsyncNode(Bank(), settings[1]) as second,
    ):
        yield {1: first, 2: second}


def test_a_block_is_cancelled_with_the_leadership_and_ends_normally(tmp_path):
    async def keep_leading(node_id, node, events):
        while True:
            async with node.leading() as lead:
                events.put_nowait((node_id, lead.token))
                await asyncio.Event().wait()
            assert not lead.active
            events.put_nowait((node_id, None))

    async def run():
        events = asyncio.Queue()
        async with two_nodes(tmp_path) as nodes:
            tasks = {n: asyncio.create_task(keep_leading(n, node, events)) for n, node in nodes.items()}
            first, token = await events.get()
            second = first % 2 + 1
            await nodes[first].transfer_leadership()
            news = dict([await events.get(), await events.get()])
            assert news[first] is None and news[second] > token
            await nodes[second].stop()
            assert await events.get() == (second, None)
            with pytest.raises(respraft.Stopped):
                await tasks[second]
            tasks[first].cancel()
            with pytest.raises(asyncio.CancelledError):
                await tasks[first]

    asyncio.run(run())


def test_a_block_passes_on_its_own_errors_and_may_stop_its_node(tmp_path):
    async def run():
        async with two_nodes(tmp_path) as nodes:
            await nodes[1].call(Bank.add, "ada", 1)
            node = nodes[nodes[1].leader()]
            with pytest.raises(TimeoutError):
                async with node.leading(), asyncio.timeout(0):
                    await asyncio.Event().wait()
            async with node.leading() as lead:
                assert await anext(node.watch(Bank.balance, "ada")) == 1
                await node.stop()
                is_over = not lead.active
            assert is_over

    asyncio.run(run())


class Started(msgspec.Struct, tag=True):
    job: str


class Stopped(Started):
    pass


def test_a_watch_sees_a_result_that_changes_only_its_class(tmp_path):
    class Runner(respraft.Machine):
        is_over = False

        @respraft.write
        def end(self, context) -> None:
            self.is_over = True

        @respraft.read
        def state(self, context) -> Started | Stopped:
            return Stopped("a") if self.is_over else Started("a")

    with ThreadPoolExecutor() as pool, alone(Runner(), tmp_path) as node:
        states = node.watch(Runner.state)
        assert next(states) == Started("a")
        node.call(Runner.end)
        assert pool.submit(next, states).result(20) == Stopped("a")
