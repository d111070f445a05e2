"""Crashes, signals, forks, new code and the wrong program lose nothing in a node of the library."""

import asyncio
import multiprocessing
import subprocess
import sys

import pytest

import respraft
from examples.counter import Counter
from respraft.testing import Cluster
from tests.integration import cluster as servers
from tests.integration.cluster import PATIENT, REPOSITORY
from tests.integration.commands import in_process
from tests.integration.commands import respraft as command
from tests.integration.eventually import eventually
from tests.integration.library.machines import Bank, alone, has_failed
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.releases import COMMITS, code_of, python_of

PRELUDE = """
import asyncio, os, pathlib, signal, sys, respraft
root, ports = pathlib.Path(sys.argv[1]), sys.argv[2:]
def settings(node_id=1, **more):
    members = [respraft.Member(n, f"127.0.0.1:{port}") for n, port in enumerate(ports, 1)]
    return respraft.Configuration(id=node_id, directory=root / str(node_id), **{"members": members,
    "timeout_s": 60, **more})
"""

CRASHING = """
class Counter(respraft.Machine):
    value = 0
    def apply(self, command, context):
        self.value += 1
nodes = [respraft.Node(Counter(), settings(n)) for n in range(1, len(ports) + 1)]
for node in nodes:
    node.start()
for _ in range(20):
    nodes[0].write(b"1")
os._exit(0)
"""


def run(program, directory, ports=None, code=REPOSITORY):
    words = ["-c", PRELUDE + program, directory, *(ports or free_ports(1))]
    ended = python_of(code, *words, capture_output=True, text=True, timeout=120)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@pytest.fixture(params=["0.7.0", "present"])
def code(request, tmp_path):
    return REPOSITORY if request.param == "present" else code_of(COMMITS[request.param], tmp_path)


def test_a_signal_inside_a_command_stores_nothing_of_it(tmp_path):
    program = """
class Pair(respraft.Machine):
    a = b = 0
    def apply(self, command, context):
        self.a += 1
        if command == b"last" and not (root / "signalled").exists():
            (root / "signalled").touch()
            signal.raise_signal(signal.SIGTERM)
        self.b += 1
        return self.a, self.b
async def main():
    async with respraft.AsyncNode(Pair(), settings()) as node:
        print(await node.write(b""))
        await node.write(b"last")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
asyncio.run(main())
"""
    assert [run(program, tmp_path) for _ in range(2)] == ["(1, 1)\n", "(3, 3)\n"]


def test_rows_in_a_file_are_not_applied_twice_after_a_crash(tmp_path):
    program = """
class Rows(respraft.Machine):
    def apply(self, command, context):
        with open(root / "rows", "ab") as file:
            file.write(command)
    def snapshot(self):
        return [(root / "rows").read_bytes()]
    def restore(self, pieces):
        (root / "rows").write_bytes(b"".join(pieces))
(root / "rows").touch()
node = respraft.Node(Rows(), settings())
node.start()
node.write(b"x")
os._exit(0)
"""
    for _ in range(3):
        run(program, tmp_path)
    assert (tmp_path / "rows").read_bytes() == b"xxx"


def test_the_server_refuses_a_crashed_node_and_recover_keeps_its_writes(tmp_path, code):
    ports = free_ports(4)
    run(CRASHING, tmp_path, ports[:3], code)
    flags = ["--dir", tmp_path / "1", "--port", ports[3]]
    ended = command("server", *flags)
    assert (ended.returncode, "uses respraft as a library" in ended.stderr) == (2, True)
    assert "Next: start your program" in in_process("recover", "--yes", *flags[:2]).stdout
    members = [respraft.Member(n, f"{LOOPBACK}:{port}") for n, port in enumerate(ports[:3], 1)]
    with alone(Counter(), tmp_path / "1", members=members) as node:
        assert node.write(b"1") == 21
    assert command("server", *flags).returncode == 2
    assert "set_members" in in_process("repair", "--rejoin", "--even-if-whole", *flags).stderr


def test_a_server_gets_no_vote_in_a_cluster_of_the_library(tmp_path):
    port, peer, http = free_ports(3)
    with Cluster(Counter, size=1) as cluster, (tmp_path / "log").open("w") as log:
        cluster[1].write(b"5")
        words = [sys.executable, "-m", "respraft", "server", "--dir", tmp_path / "data", "--port", str(port)]
        words += ["--peer-listen", f"{LOOPBACK}:{peer}", "--http-listen", f"{LOOPBACK}:{http}"]
        with subprocess.Popen([*words, "--join", cluster.addresses[0]], stderr=log) as server:
            try:
                eventually(lambda: "uses respraft as a library" in (tmp_path / "log").read_text())
                assert [each.id for each in cluster[1].status().members if each.voter] == [1]
            finally:
                server.kill()
        assert cluster[1].write(b"1") == 6


def test_the_library_rejects_the_snapshot_of_a_server(tmp_path, caplog):
    client, peer = (f"{LOOPBACK}:{port}" for port in free_ports(2))
    own = {"cluster": "test", "secret": servers.SECRET, "peer_listen": peer, "client_listen": client}
    settings = respraft.Configuration(id=2, directory=tmp_path / "library", **own)
    with (
        servers.Cluster(tmp_path, nodes=1, settings=PATIENT) as cluster,
        cluster.start().client(1) as operator,
    ):
        operator.set("key", "value")
        operator.execute_command("RAFT.SNAPSHOT", "NOW")
        with respraft.Node(Counter(), settings) as node:
            operator.connection_pool.get_connection().send_command("RAFT.NODE", "ADD", 2, client)
            eventually(lambda: "belongs to `respraft server`" in caplog.text)
            assert node.status().applied_index == 0


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_library_refuses_the_directory_of_a_server_which_then_goes_on(tmp_path, is_killed):
    with servers.Cluster(tmp_path, nodes=1, settings=PATIENT) as cluster:
        with cluster.start().client(1) as client:
            client.pipeline().set("key", "value").execute()
        (cluster.kill if is_killed else cluster.stop)(1)
        node = alone(Bank(), cluster.nodes[1].data, cluster="test")
        with pytest.raises(respraft.StartRefused, match="belongs to `respraft server`"):
            node.start()
        with cluster.start().client(1) as client:
            assert client.get("key") == b"value"


def test_a_new_attribute_has_its_initial_value_and_a_deleted_one_stays_deleted(tmp_path, code):
    program = """
class Items(respraft.Machine):
    def __init__(self):
        self.items, self.draft = [], 1
        %s
    def apply(self, command, context):
        self.items.append(1)
        if hasattr(self, "draft"):
            del self.draft
        if command:
            raise KeyError
    def read(self, query, context):
        return sorted(self.__getstate__().items())
with respraft.Node(Items(), settings()) as node:
    print(node.read(b""))
    node.write(b"")
    try:
        node.write(b"undo")
    except respraft.CommandError:
        print(node.read(b""))
"""
    run(program % "", tmp_path, code=code)
    for count in (1, 2):
        lines = run(program % "self.history = []", tmp_path).splitlines()
        assert lines == [str([("history", []), ("items", [1] * each)]) for each in (count, count + 1)]


def test_a_refusal_that_has_changed_the_state_survives_an_undo_on_each_node():
    class Sloppy(respraft.Machine):
        value = 0

        def apply(self, command, context):
            self.value += 1
            raise respraft.CommandError("late") if command else KeyError

    with Cluster(Sloppy) as cluster:
        for each in (b"refused", b""):
            cluster.restart(3)
            with pytest.raises(respraft.CommandError):
                cluster[1].write(each)
        assert [node.read(b"value") for node in cluster] == [1, 1, 1]


def test_after_a_stop_of_all_nodes_no_command_runs_with_the_next_code():
    class Double(Counter):
        def apply(self, command, context):
            self.value += 2 * int(command)

    with Cluster(Counter) as cluster:
        leader = cluster.leader()
        cluster.stop(leader % 3 + 1)
        cluster[leader].write(b"10")
        for node_id in (1, 2, 3):
            cluster.stop(node_id)
        for node_id in (1, 2, 3):
            cluster.restart(node_id, Double)
        assert [node.read(b"value") for node in cluster] == [10] * 3


def test_a_state_machine_that_calls_its_node_or_exits_leaves_no_caller_waiting(tmp_path):
    class Curious(respraft.Machine):
        def apply(self, command, context):
            return node.leader() if command else sys.exit()

    with alone(Curious(), tmp_path) as node:
        with pytest.raises(respraft.CommandError, match="called on its own thread"):
            node.write(b"ask")
        with pytest.raises(respraft.NodeFailed, match="SystemExit"):
            node.write(b"")
        assert has_failed(node)


def test_a_node_does_not_start_under_gevent(tmp_path):
    program = """
from gevent import monkey
monkey.patch_all()
try:
    respraft.Node(respraft.Machine(), settings()).start()
except RuntimeError as error:
    print(error)
"""
    assert "use respraft.Client" in run(program, tmp_path)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_pool_keeps_neither_the_directory_nor_the_ports():
    with Cluster(Bank, size=1) as cluster, multiprocessing.get_context("fork").Pool(1):
        cluster.restart(1)
        assert cluster[1].call(Bank.add, "ada", 1) == 1


def test_small_mistakes_are_refused_and_none_is_a_value(tmp_path):
    class Lock(respraft.Machine):
        def __init__(self):
            self.owner, self.seen = None, set()

        def apply(self, command, context):
            return command

    with alone(Lock(), tmp_path) as node:
        assert (node.read(b"owner"), node.write(bytearray(b"a"))) == (None, b"a")
        for wrong in ([1, 2], {}, "text", 3):
            with pytest.raises(TypeError, match="take bytes"):
                node.write(wrong)
        with pytest.raises(respraft.StartRefused, match="respraft.Client"):
            alone(Lock(), tmp_path).start()
    with pytest.raises(TypeError, match=r"Pass Bank\(\)"):
        alone(Lock, tmp_path)
    with pytest.raises(respraft.ConfigError, match="testing.Cluster"):
        alone(Lock(), tmp_path, members=[respraft.Member(n, f"{LOOPBACK}:0") for n in (1, 2)])


def test_a_learner_among_the_first_members_is_refused_only_at_the_founding(tmp_path, caplog):
    [port] = free_ports(1)
    members = [respraft.Member(1, f"{LOOPBACK}:{port}", voter=False)]
    for _ in range(2):
        with pytest.raises(respraft.ConfigError, match="member 1 has voter=False"):
            alone(Counter(), tmp_path / "new", members=members).start()
    program = CRASHING.replace("settings(n)", f"settings(n, members=[respraft.{members[0]!r}])")
    run(program, tmp_path, [port], code_of(COMMITS["0.7.0"], tmp_path))
    with alone(Counter(), tmp_path / "1", members=members) as node:
        assert node.read(b"value") == 20
    assert "member 1 has voter=False" in caplog.text


def test_writes_that_another_python_may_have_applied_are_not_repeated_in_silence(code, tmp_path, caplog):
    ports = free_ports(1)
    run(CRASHING, tmp_path, ports, code)
    for is_warned in (code != REPOSITORY, False):
        caplog.clear()
        with alone(Counter(), tmp_path / "1", members=[respraft.Member(1, f"{LOOPBACK}:{ports[0]}")]) as node:
            assert node.read(b"value") == 20
        assert ("another Python" in caplog.text) == is_warned


@pytest.mark.parametrize("has_one_name", [False, True])
def test_a_default_whose_unions_an_older_python_has_merged_is_reported(has_one_name, tmp_path, caplog):
    program = """
import typing
Number = typing.Union[int, float]  # One object, as in Python 3.11 without the name.
class Table(respraft.Machine):
    columns = {"height": Number, "weight": Number, "nick": typing.Optional[str]}
    def apply(self, command, context):
        self.columns["name"] = str
with respraft.Node(Table(), settings()) as node:
    node.write(b"")
"""
    ports, number = free_ports(1), int | float
    run(program, tmp_path, ports, code_of(COMMITS["0.7.0"], tmp_path))
    columns = {"height": number, "weight": number if has_one_name else int | float, "nick": str | None}
    table = type("Table", (Counter,), {"columns": columns})()
    with alone(table, tmp_path / "1", members=[respraft.Member(1, f"{LOOPBACK}:{ports[0]}")]):
        assert ("attribute columns repeats a union" in caplog.text) != has_one_name
        assert not has_one_name or table.columns == {**columns, "name": str}


def test_a_write_in_the_log_is_not_called_unexecuted_when_a_signal_cuts_the_stop_short(tmp_path):
    program = """
import threading, time
from respraft.testing import Cluster
def wait_for(condition):
    while not condition():
        time.sleep(0.01)
def write():
    try:
        node.write(b"")
    except respraft.Error as error:
        print(type(error).__name__)
def interrupt():
    wait_for(lambda: node._node._node is None)
    signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
class Any(respraft.Machine):
    def apply(self, command, context): ...
with Cluster(Any, size=2, raft=respraft.RaftConfig(election_timeout_ms=1500)) as cluster:
    node = cluster[cluster.leader()]
    node.write(b"")
    cluster.stop(3 - cluster.leader())
    last_index = node.status().last_index
    threading.Thread(target=write).start()
    wait_for(lambda: node.status().last_index > last_index)
    threading.Thread(target=interrupt).start()
    node.stop()
"""
    assert run(program, tmp_path) == "OutcomeUnknown\n"


def test_a_change_of_members_that_was_sent_is_not_called_unexecuted_when_its_node_is_expelled(tmp_path):
    async def change():
        members = [respraft.Member(n, f"{LOOPBACK}:{port}") for n, port in enumerate(free_ports(2), 1)]
        configuration = respraft.Configuration(id=1, directory=tmp_path, members=members[:1], timeout_s=60)
        async with respraft.AsyncNode(Counter(), configuration) as node:
            await node.write(b"1")
            changing = asyncio.create_task(node.set_members(members))
            await asyncio.sleep(0)
            node._viewed().replica.membership.expel("this node was removed")
            node._viewed().driver.wake()
            await changing

    with pytest.raises(respraft.OutcomeUnknown, match="this node was removed"):
        asyncio.run(change())


@pytest.mark.parametrize("lists_itself", [True, False])
def test_a_founder_that_has_lost_its_directory_founds_no_second_cluster(tmp_path, lists_itself):
    members = [respraft.Member(n, f"{LOOPBACK}:{port}") for n, port in enumerate(free_ports(3), 1)]

    def node_of(member, directory, **settings):
        settings = {"peer_listen": member.peer, "timeout_s": 60, **settings}
        configuration = respraft.Configuration(id=member.id, directory=tmp_path / directory, **settings)
        return respraft.Node(Counter(), configuration)

    def found(directory, wanted):
        with node_of(members[0], directory, members=members[:lists_itself]) as node:
            node.set_members(wanted)
            node.write(b"5")

    with node_of(members[1], "2", join=members[:1]) as second, node_of(members[2], "3", join=members[:1]):
        found("1", members)
        for _ in range(2):
            with pytest.raises((respraft.StartRefused, respraft.ChangeRefused), match="lost its directory"):
                found("empty", members[:1])
        assert second.read(b"value") == 5
