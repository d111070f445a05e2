"""The examples with typed methods work as their docstrings say, and mypy checks calls of such methods."""

import contextlib
import os
import queue
import re
import select
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

import httpx
import pytest

import respraft
from examples.bank import Bank, Overdrawn
from examples.lease import Held, Leases
from examples.outbox import Mail, Shop, deliver
from examples.shared_dict import SharedDict
from examples.web_service import Reminders, Unknown
from respraft.testing import Cluster, check_machine
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base

ANSWER_S: Final = 60.0
HOUR_MS: Final = 3_600_000
IDS: Final = (1, 2, 3)

# -- The machines ---------------------------------------------------------------------------------------


def use_bank(node: respraft.Node[Bank]) -> None:
    assert node.call(Bank.add, "ada", 5) == 5
    with pytest.raises(Overdrawn, match="ada lacks 1"):
        node.call(Bank.add, "ada", -6)
    assert node.call(Bank.add, "ada", amount=-2) == 3
    assert (node.call(Bank.balance, "ada"), node.call(Bank.balance, "bob")) == (3, 0)


def use_dict(node: respraft.Node[SharedDict]) -> None:
    assert node.call(SharedDict.swap, "color", None, "red")
    assert not node.call(SharedDict.swap, "color", None, "green")
    assert node.call(SharedDict.set, "color", "blue") == "red"
    assert node.call(SharedDict.set, "size", "large") is None
    assert node.call(SharedDict.pop, "color") == "blue"
    assert (node.call(SharedDict.get, "color"), node.call(SharedDict.get, "size")) == (None, "large")


def use_leases(node: respraft.Node[Leases]) -> None:
    expired = node.call(Leases.acquire, "printer", "ada", 0)
    token = node.call(Leases.acquire, "printer", "bob", HOUR_MS)
    assert token > expired
    assert not node.call(Leases.release, "printer", expired)
    assert node.call(Leases.acquire, "printer", "bob", 0) == token
    with pytest.raises(Held, match="bob holds printer"):
        node.call(Leases.acquire, "printer", "ada", HOUR_MS)
    assert node.call(Leases.release, "printer", token)
    assert node.call(Leases.acquire, "printer", "bob", HOUR_MS) > token


def use_shop(node: respraft.Node[Shop]) -> None:
    node.call(Shop.order, 1, "ada")
    node.call(Shop.order, 2, "bob")
    node.call(Shop.mark_sent, "order-1")
    node.call(Shop.mark_sent, "order-1")
    node.call(Shop.order, 1, "ada")
    assert node.call(Shop.unsent) == [Mail("order-2", "bob")]


def use_reminders(node: respraft.Node[Reminders]) -> None:
    replaced = node.call(Reminders.put, "tea", "ready", 0)
    later = node.call(Reminders.put, "tea", "cold", 3600)
    due = node.call(Reminders.put, "egg", "done", 0)
    assert node.call(Reminders.due) == [due]
    node.call(Reminders.finish, replaced)
    node.call(Reminders.finish, due)
    assert node.call(Reminders.get, "tea") == later
    with pytest.raises(Unknown):
        node.call(Reminders.get, "egg")


@pytest.mark.parametrize(
    ("machine", "scenario"),
    [
        (Bank, use_bank),
        (SharedDict, use_dict),
        (Leases, use_leases),
        (Shop, use_shop),
        (Reminders, use_reminders),
    ],
)
def test_a_machine_is_deterministic_and_the_same_on_all_nodes(machine: Any, scenario: Any) -> None:
    check_machine(machine, scenario)
    with Cluster(machine) as cluster:
        scenario(cluster[1])
        cluster.restart(2)
        cluster.assert_same()


def test_leases_of_one_log_entry_get_different_tokens() -> None:
    leases, context = Leases(), respraft.Context(index=7, time_ms=1000)
    first = leases.acquire(context, "printer", "ada", 50)
    assert leases.release(context, "printer", first)
    assert leases.acquire(context, "printer", "bob", 50) > first


def test_a_lease_ends_by_the_time_of_the_log_unless_it_is_renewed() -> None:
    leases = Leases()
    token = leases.acquire(respraft.Context(1, 1000), "printer", "ada", 50)
    assert leases.acquire(respraft.Context(2, 1049), "printer", "ada", 50) == token
    with pytest.raises(Held):
        leases.acquire(respraft.Context(3, 1098), "printer", "bob", 50)
    assert leases.acquire(respraft.Context(4, 1099), "printer", "bob", 50) > token


@contextlib.contextmanager
def delivering(send: Callable[[int, Mail, int], None]) -> Iterator[Cluster[Shop]]:
    """Run the outbox on three nodes. `send` also gets the id of the node."""
    with ThreadPoolExecutor(len(IDS)) as pool, Cluster(Shop) as cluster:
        loops = [pool.submit(deliver, cluster[each], partial(send, each), retry_s=0) for each in IDS]
        yield cluster
    assert [each.result() for each in loops] == [None, None, None]


def test_the_next_leader_sends_an_unrecorded_mail_again_with_a_higher_token() -> None:
    sent: queue.Queue[tuple[int, Mail, int]] = queue.Queue()
    may_return = threading.Event()

    def send(node_id: int, mail: Mail, token: int) -> None:
        sent.put((node_id, mail, token))
        may_return.wait(ANSWER_S)

    with delivering(send) as cluster:
        cluster[1].call(Shop.order, 1, "ada")
        first, mail, token = sent.get(timeout=ANSWER_S)
        cluster.stop(first)
        second, repeated, higher = sent.get(timeout=ANSWER_S)
        may_return.set()
        assert second != first and repeated == mail == Mail("order-1", "ada") and higher > token
        eventually(lambda: not cluster[second].call(Shop.unsent))


def test_a_mail_is_tried_again_after_an_error_and_a_deposed_leader_sends_no_more() -> None:
    tries: list[tuple[str, int]] = []

    def send(node_id: int, mail: Mail, token: int) -> None:
        tries.append((mail.key, node_id))
        if len(tries) == 1:
            raise ConnectionRefusedError

    with delivering(send) as cluster:
        cluster[1].call(Shop.order, 1, "ada")
        eventually(lambda: not cluster[1].call(Shop.unsent))
        assert [key for key, _ in tries[:2]] == ["order-1", "order-1"]
        deposed = cluster.leader()
        cluster[deposed].transfer_leadership()
        cluster[deposed].call(Shop.order, 2, "bob")
        eventually(lambda: not cluster[deposed].call(Shop.unsent))
        assert next(node_id for key, node_id in tries if key == "order-2") != deposed


# -- The programs ---------------------------------------------------------------------------------------


class Program:
    """A Python process in a group of its own. Its stderr goes to a file."""

    def __init__(self, words: tuple[str, ...], log: Path, environment: dict[str, str]) -> None:
        self._log = log
        with log.open("wb") as file:
            self.process = subprocess.Popen(
                [sys.executable, *words],
                cwd=REPOSITORY,
                env=os.environ | environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=file,
                start_new_session=True,
            )

    def say(self, line: str) -> str:
        """Type a line, and return the answer. Repeat it while nothing is executed, as during an election."""
        assert self.process.stdin is not None and self.process.stdout is not None
        for _ in range(20):
            self.process.stdin.write(line.encode() + b"\n")
            self.process.stdin.flush()
            assert select.select([self.process.stdout], [], [], ANSWER_S)[0], self.log()
            answer = self.process.stdout.readline().decode().strip()
            if not answer.startswith(("NoLeader", "ReadTimeout", "NotUpgraded", "Loading")):
                break
        return answer

    def log(self) -> str:
        return self._log.read_text()

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.__exit__(None, None, None)


Start = Callable[..., Program]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    programs: list[Program] = []

    def start(*words: str, **environment: str) -> Program:
        programs.append(Program(words, tmp_path / f"{len(programs)}.log", environment))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()
        print(program.log(), file=sys.stderr)  # noqa: T201


DIALOGUES: Final = {
    "bank": [
        ("ada", "0"),
        ("ada 5", "5"),
        ("ada -7", "Overdrawn: ada lacks 2"),
        ("ada x", "ValueError: invalid literal for int() with base 10: 'x'"),
        ("ada", "5"),
    ],
    "shared_dict": [
        ("get color", "None"),
        ("set color red", "None"),
        ("swap color red blue", "True"),
        ("pop color", "blue"),
        ("", "type: set KEY VALUE, swap KEY EXPECTED VALUE, pop KEY or get KEY"),
    ],
    "lease": [
        ("acquire printer 3600", "1"),
        ("acquire printer 3600", "Held: program 1 holds printer"),
        ("release printer 1", "True"),
        ("acquire printer 3600", "2"),
    ],
    "outbox": [("17 ada@example.org", "ordered"), ("17 ada@example.org", "ordered")],
}
"""Lines and their answers. The three programs take turns."""


@pytest.mark.parametrize("name", DIALOGUES)
def test_three_programs_share_their_state_and_end_with_their_input(
    name: str, start: Start, tmp_path: Path
) -> None:
    port = free_base(IDS)
    programs = [
        start("-c", f"from examples.{name} import main; main({each}, {port}, {str(tmp_path)!r})")
        for each in IDS
    ]
    for turn, (line, answer) in enumerate(DIALOGUES[name]):
        assert programs[turn % len(IDS)].say(line) == answer
    if name == "outbox":
        eventually(
            lambda: any("mail order-17 to ada@example.org with token" in each.log() for each in programs)
        )
    for program in programs:
        assert program.process.stdin is not None
        program.process.stdin.close()
    assert [program.process.wait(ANSWER_S) for program in programs] == [0, 0, 0]
    assert not any("Traceback" in program.log() for program in programs)


# -- The web service ------------------------------------------------------------------------------------

SERVERS: Final = {
    "uvicorn": "--workers 2 --no-access-log --host {host} --port {port}",
    "gunicorn": "--preload -w 2 -k uvicorn.workers.UvicornWorker --no-control-socket --bind {host}:{port}",
}


def scheduler_among(nodes: list[Program]) -> tuple[Program, int] | None:
    """Return the node on which the scheduler runs, and its token. None unless there is exactly one."""
    last = [
        (node, re.findall(r"the scheduler (?:begins with token (\d+)|ends)", node.log())[-1:])
        for node in nodes
    ]
    running = [(node, int(token)) for node, tokens in last for token in tokens if token]
    return running[0] if len(running) == 1 else None


def ask(web: httpx.Client, method: str, path: str) -> httpx.Response:
    """Repeat a request while the service starts or has no leader."""

    def answered() -> httpx.Response | None:
        with contextlib.suppress(httpx.ConnectError):
            response = web.request(method, f"/reminders/{path}")
            return None if response.status_code in (503, 504) else response
        return None

    return eventually(answered, what=path)


def remind(web: httpx.Client, name: str) -> None:
    assert ask(web, "PUT", f"{name}?text=now").status_code == 200
    assert eventually(lambda: ask(web, "GET", name).json().get("detail")) == f"no reminder {name} is waiting"


@pytest.mark.parametrize("server", SERVERS)
def test_the_web_service_has_one_scheduler_and_outlives_its_node(
    server: str, start: Start, tmp_path: Path
) -> None:
    port = free_base([*IDS, *(100 + each for each in IDS)])
    environment = {
        "NODES": ",".join(f"{LOOPBACK}:{port + each}" for each in IDS),
        "NODES_PASSWORD": "the password of the tests",
        "NODES_SECRET": "the secret of the tests",
    }
    nodes = [start("examples/web_service.py", str(each), str(tmp_path), **environment) for each in IDS]
    options = SERVERS[server].format(host=LOOPBACK, port=port).split()
    workers = start("-m", server, "examples.web_service:app", *options, **environment)
    eventually(lambda: workers.log().count("Application startup complete") == 2)
    # Each request has a new connection, so that both workers get some.
    url, headers = f"http://{LOOPBACK}:{port}", {"Connection": "close"}
    with httpx.Client(base_url=url, headers=headers, timeout=ANSWER_S, trust_env=False) as web:
        later = ask(web, "PUT", "later?text=tomorrow&delay_s=86400").json()
        assert ask(web, "PUT", "never?text=past&delay_s=-1").status_code == 422
        for number in range(5):
            remind(web, f"before-{number}")
        victim, token = eventually(partial(scheduler_among, nodes))
        victim.kill()
        for number in range(5):
            remind(web, f"after-{number}")
            assert ask(web, "GET", "later").json() == later
    survivors = [node for node in nodes if node is not victim]
    assert eventually(partial(scheduler_among, survivors))[1] > token

    sent = [re.findall(r"reminder (\S+) with token (\d+): now", node.log()) for node in nodes]
    assert {name for of_node in sent for name, _ in of_node} == {
        f"{when}-{number}" for when in ("before", "after") for number in range(5)
    }
    tokens = [each for of_node in sent for each in {token for _, token in of_node}]
    assert len(tokens) == len(set(tokens)), "only one node sends with each token"
    for node in survivors:
        node.process.terminate()
    assert [node.process.wait(ANSWER_S) for node in survivors] == [0, 0]
    assert not any("Traceback" in program.log() for program in (*nodes, workers))


UNDER_GEVENT: Final = """
from gevent import monkey; monkey.patch_all()
import sys, gevent, respraft
from examples.bank import Bank

bank, order = respraft.Client(Bank, sys.argv[1:], timeout=60), []

def pay():
    order.append("call")
    total = bank.call(Bank.add, "ada", 1)
    order.append("reply")
    return total

payments = [gevent.spawn(pay) for _ in range(20)]
assert sorted(each.get() for each in payments) == list(range(1, 21))
assert order[:2] == ["call", "call"], "a call that waits lets other greenlets run"
"""


def test_greenlets_share_a_blocking_client(start: Start) -> None:
    with Cluster(Bank, size=1) as cluster:
        assert start("-c", UNDER_GEVENT, *cluster.addresses).process.wait(ANSWER_S) == 0
        assert cluster[1].call(Bank.balance, "ada") == 20


# -- Types ----------------------------------------------------------------------------------------------

CALLS: Final = """
from typing import assert_type

import respraft
from examples.bank import Bank
from examples.outbox import Mail, Shop


def blocking(node: respraft.Node[Bank], shop: respraft.Node[Shop], bare: respraft.Node) -> None:
    assert_type(node.call(Bank.add, "ada", amount=5), int)
    assert_type(node.using(timeout=1, stale=True).call(Bank.balance, "ada"), int)
    assert_type(next(shop.watch(Shop.unsent)), list[Mail])
    assert_type(next(shop.using(stale=True).watch(Shop.unsent)), list[Mail])
    assert_type(bare.call(Bank.add, "ada", 5), int)
    bare.write(b"bytes")
    bare = node
    with node.leading() as lead:
        assert_type(lead.token, int)
    node.call(Bank.add, "ada", "5")  # wrong: arg-type
    node.call(Bank.add, "ada")  # wrong: call-arg
    node.call(Bank.add, "ada", 5, 6)  # wrong: call-arg
    node.call(Bank.add, "ada", 5, timeout=1)  # wrong: call-arg
    node.call(Shop.unsent)  # wrong: arg-type
    node.using(timeout=1).call(Bank.add, 5, 5)  # wrong: arg-type
    node.watch(Bank.balance, 5)  # wrong: arg-type
    node.using(stale=True).watch(Bank.balance, 5)  # wrong: arg-type
    bare.call(Bank.add, "ada", "5")  # wrong: arg-type


async def with_asyncio(configuration: respraft.Configuration, bare: respraft.AsyncNode) -> None:
    async with respraft.AsyncNode(Bank(), configuration) as node:
        assert_type(await node.call(Bank.add, "ada", 5), int)
        assert_type(await node.using(timeout=1).call(Bank.add, "ada", 5), int)
        async for balance in node.watch(Bank.balance, "ada"):
            assert_type(balance, int)
        await node.call(Bank.add, "ada", "5")  # wrong: arg-type
        await node.call(Shop.unsent)  # wrong: arg-type
        await node.using(timeout=1).call(Bank.add, "ada")  # wrong: call-arg
        node.watch(Bank.balance, 5)  # wrong: arg-type
        node.call(Bank.add, "ada", 5)  # wrong: unused-coroutine


async def with_clients() -> None:
    client, for_asyncio = respraft.Client(Bank, "a:7001"), respraft.AsyncClient(Bank, ["a:7001"])
    assert_type(client.call(Bank.add, "ada", 5), int)
    assert_type(await for_asyncio.using(stale=True).call(Bank.balance, "ada"), int)
    client.call(Bank.add, "ada", "5")  # wrong: arg-type
    client.using(timeout=1).call(Shop.unsent)  # wrong: arg-type
    await for_asyncio.call(Bank.balance, 5)  # wrong: arg-type


def in_a_test() -> None:
    with respraft.testing.Cluster(Bank) as cluster:
        assert_type(cluster[1].call(Bank.add, "ada", 5), int)
        cluster[1].call(Bank.add, "ada", "5")  # wrong: arg-type
        cluster[1].call(Shop.unsent)  # wrong: arg-type
"""


def test_mypy_accepts_the_examples_and_flags_exactly_the_wrong_calls(tmp_path: Path) -> None:
    calls = tmp_path / "calls.py"
    calls.write_text(CALLS)
    examples = sorted(REPOSITORY.glob("examples/*.py"))
    # With the settings of pyproject.toml, which include `strict`, this shares the cache of `make lint`.
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", *examples, calls],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
    )
    errors = re.findall(r"^(\S+):(\d+): error: .*\[([\w-]+)\]$", done.stdout, re.MULTILINE)
    found = {
        (Path(file).name, int(line), code) for file, line, code in errors if not file.startswith("respraft/")
    }
    assert found == {
        (calls.name, number, line.partition("# wrong: ")[2])
        for number, line in enumerate(CALLS.splitlines(), start=1)
        if "# wrong" in line
    }, done.stdout + done.stderr
