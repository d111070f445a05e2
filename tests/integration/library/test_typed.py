"""Typed methods on real nodes."""

import asyncio
import decimal
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
import redis

import respraft
from respraft.testing import Cluster
from tests.integration.cluster import REPOSITORY
from tests.integration.library.machines import Bank, Memo, Overdrawn, alone
from tests.integration.ports import LOOPBACK


@pytest.mark.quick
def test_each_node_takes_calls_and_all_keep_them_over_a_restart():
    memo = Memo("pay", datetime(2030, 1, 1, tzinfo=UTC))
    with Cluster(Bank) as cluster:
        with ThreadPoolExecutor(12) as pool:
            totals = pool.map(lambda number: cluster[1 + number % 3].call(Bank.add, "ada", 1), range(120))
        assert sorted(totals) == list(range(1, 121))
        cluster[1].call(Bank.note, memo).clear()
        with pytest.raises(Overdrawn, match="30 is missing") as refusal:
            cluster[2].call(Bank.add, "ada", amount=-150)
        assert refusal.value.missing == 30
        with pytest.raises(respraft.CommandError, match="KeyError: 'half done'"):
            cluster[3].call(Bank.crash)
        for node_id in (1, 2, 3):
            cluster.restart(node_id)
        assert [node.call(Bank.balance, "ada") for node in cluster] == [120] * 3
        assert cluster[2].call(Bank.note, Memo("b")) == [memo, Memo("b")]
        cluster.assert_same()


def test_a_wrong_call_logs_nothing(tmp_path):
    with alone(Bank(), tmp_path) as node:
        node.call(Bank.add, "ada", 1)
        last_index = node.status().last_index
        for method, args in ((Bank.add, ("ada", "1")), (Bank.snapshot, ()), ("add", ("ada", 1))):
            with pytest.raises(TypeError):
                node.call(method, *args)
        with pytest.raises(ValueError, match="at most 67108864"):
            node.call(Bank.add, "a" * (64 << 20), 1)
        assert node.status().last_index == last_index


def test_redis_clients_call_the_same_methods_and_cannot_stop_a_node():
    with Cluster(Bank, size=1) as cluster, redis.Redis.from_url(f"redis://{cluster.addresses[0]}") as client:
        assert client.execute_command("BANK.ADD", "ada", 5) == 5
        signature = cluster[1]._node._methods.by_name["add"].pack(("ada", 1), {})[3]
        for words in (("add", b"\xc1", signature), ("add", b"\x80", signature), ("nothing", b"", b"\xff")):
            try:
                assert client.execute_command("RAFT.CALL", *words).startswith(b"-")
            except redis.ResponseError as error:
                assert "not all members have nothing" in str(error)  # noqa: PT017
        assert client.execute_command("BANK.GET", "ada") == cluster[1].call(Bank.balance, "ada") == 5


def test_call_takes_a_redis_command_and_reports_a_result_of_the_wrong_type(tmp_path):
    class Words(respraft.Machine):
        count = 0

        @respraft.command("COUNT", arity=2)
        def add(self, context, word: str) -> int:
            self.count += 1
            return self.count if word else word

    with alone(Words(), tmp_path) as node:
        assert node.call(Words.add, "a") == 1
        with pytest.raises(respraft.ReplyLost, match="was executed, but its result does not fit"):
            node.call(Words.add, "")
        assert node.read(b"count") == 2


def test_a_stale_read_works_right_after_the_quorum_has_gone():
    with Cluster(Bank, max_stale_ms=60_000) as cluster:
        survivor = cluster.leader()
        cluster[survivor].call(Bank.add, "ada", 1)
        for node_id in {1, 2, 3} - {survivor}:
            cluster.stop(node_id)
        assert cluster[survivor].using(stale=True).call(Bank.balance, "ada") == 1
        with pytest.raises(respraft.NotExecuted):
            cluster[survivor].using(timeout=0.1).call(Bank.balance, "ada")


def test_the_nodes_take_their_snapshots_at_different_entries():
    def snapshots():
        return [node._node._viewed().machine._snapshots._number for node in cluster]

    with Cluster(Bank) as cluster:
        first, counts = snapshots(), []
        for _ in range(22):  # More than the journal holds.
            cluster[1].call(Bank.add, "a" * 200_000, 1)
            cluster.assert_same()
            counts.append(sum(map(int.__ne__, snapshots(), first, strict=False)))
        assert sorted(set(counts)) == [0, 1, 2, 3]


def test_an_async_node_has_the_same_calls_and_refuses_another_loop(tmp_path):
    async def run():
        members = [respraft.Member(1, f"{LOOPBACK}:0")]
        configuration = respraft.Configuration(id=1, directory=tmp_path, members=members, timeout_s=60)
        async with respraft.AsyncNode(Bank(), configuration) as node:
            assert await asyncio.gather(*[node.call(Bank.add, "ada", 1) for _ in range(3)]) == [1, 2, 3]
            assert await node.using(stale=True).call(Bank.balance, "ada") == 3
            with pytest.raises(RuntimeError, match="another event loop"):
                await asyncio.to_thread(asyncio.run, node.call(Bank.add, "ada", 1))

    asyncio.run(run())


def test_the_program_of_the_readme_counts_on(tmp_path, monkeypatch, capsys):
    [program] = re.findall(r"```python\n(.*?)```", (REPOSITORY / "README.md").read_text(), re.DOTALL)
    assert len([line for line in program.splitlines() if line]) == 10
    monkeypatch.chdir(tmp_path)
    for _ in range(2):
        exec(program.replace(":7100", ":0"), {"__name__": __name__})
    assert capsys.readouterr().out == "5\n10\n"


class Prices(respraft.Machine):
    def __init__(self):
        self.prices = []

    @respraft.write
    def round(self, context, price: decimal.Decimal) -> list[str]:
        self.prices.append(str(price.quantize(decimal.Decimal("0.01"))))
        decimal.getcontext().rounding = decimal.ROUND_DOWN
        return self.prices


def test_methods_compute_with_the_decimal_context_of_the_start_whoever_calls(tmp_path):
    price = decimal.Decimal("0.125")
    with decimal.localcontext(rounding=decimal.ROUND_HALF_UP), alone(Prices(), tmp_path) as node:
        node.call(Prices.round, price)
        with ThreadPoolExecutor() as pool:
            pool.submit(node.call, Prices.round, price).result()
        assert decimal.getcontext().rounding == decimal.ROUND_HALF_UP
        with decimal.localcontext(rounding=decimal.ROUND_FLOOR):
            assert node.call(Prices.round, price) == ["0.13"] * 3
