"""What Redis and Valkey have mended about ACLs since 7.4. Each test names the public fix.

`tests/unit/engine/test_checked_keys.py` has the general rule for keys.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

import pytest

from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.test_access_routes import SCRIPT, Client, connect

CLOSED: Final = "the connection is closed"
EVERYBODY: Final = "user default on nopass ~* &* +@all\n"

type LogIn = Callable[..., Client]


@pytest.fixture(scope="module")
def acl_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("acl") / "users.acl"
    path.write_text(EVERYBODY)
    return path


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, acl_file: Path) -> Iterator[Cluster]:
    settings = {"client": {"acl_file": str(acl_file)}}
    with Cluster(tmp_path_factory.mktemp("node"), nodes=1, settings=settings) as cluster:
        yield cluster.start().wait_for_features()


@pytest.fixture
def admin(node: Cluster, acl_file: Path) -> Iterator[Client]:
    acl_file.write_text(EVERYBODY)
    with closing(connect(node, 1)) as client:
        assert client.ask("ACL LOAD", "FLUSHALL", "ACL LOG RESET") == [b"OK"] * 3
        yield client


@pytest.fixture
def log_in(node: Cluster, admin: Client) -> Iterator[LogIn]:
    """Create a user that may run all commands, and return its connection."""
    with ExitStack() as stack:

        def new_client(rules: str, name: str = "u") -> Client:
            assert admin.ask(f"ACL SETUSER {name} on nopass +@all {rules}") == [b"OK"]
            client = stack.enter_context(closing(connect(node, 1)))
            assert client.ask([b"HELLO", b"3", b"AUTH", name.encode(), b"x"])[0][b"proto"] == 3
            return client

        yield new_client


def is_denied(reply: object) -> bool:
    return "permissions to access" in str(reply)


@pytest.mark.parametrize(
    "line",
    [
        "SORT mine STORE by STORE other",  # Redis 15478, Valkey 4665
        "SORT mine STORE limit STORE other",
        "GEORADIUS mine 1 1 1 m STORE mine STORE other",  # Redis 15478, Valkey 3971
        "GEORADIUSBYMEMBER mine m 1 m STOREDIST mine STOREDIST other",
        "XREADGROUP COUNT 1 GROUP STREAMS mine STREAMS other >",  # Redis 15478
        "XREADGROUP NOACK GROUP g STREAMS STREAMS other >",
        "SORT_RO other",  # CVE-2023-41053
        "MSETEX 2 mine 1 other 2",  # Redis 14659
        "PFMERGE other",  # Redis 14942, Valkey 5087
        "HGETEX readable EX 0 FIELDS 1 f",  # Valkey 4576
        "SET writable v IFEQ v GET",  # Redis 14529
        "JSON.MGET mine other $",  # RedisJSON 1648
    ],
)
def test_a_forbidden_key_is_refused_on_each_route(admin: Client, log_in: LogIn, line: str) -> None:
    client, args = log_in("~mine ~by ~limit ~STREAMS %R~readable %W~writable"), line.encode().split()
    assert is_denied(*client.ask(args))
    assert is_denied(client.ask("MULTI", args, "DISCARD")[1])
    assert is_denied(*client.ask([b"EVAL", SCRIPT, b"0", *args]))
    assert is_denied(*admin.ask(f"ACL DRYRUN u {line}"))
    assert client.ask([b"EVAL", b"return redis.acl_check_cmd(unpack(ARGV))", b"0", *args]) == [None]


def test_sort_cannot_store_in_a_forbidden_key_while_level_8_is_held(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1, settings={"cluster": {"feature_level_max": 8}}).start()
    eventually(lambda: cluster.status(1)["feature_level"] == 8)
    sort = "SORT limit:list STORE limit STORE other"
    with closing(connect(cluster, 1)) as client:
        client.ask(
            "SET other kept", "ACL SETUSER u on nopass ~limit* +@all", "AUTH u x", "RPUSH limit:list 7"
        )
        for line in (sort, f"RAFT.IF limit 0 {sort}", f"RAFT.ONCE c 1 RAFT.IF limit 0 {sort}"):
            assert is_denied(*client.ask(line))
            assert is_denied(client.ask("MULTI", line, "EXEC")[1])
        assert [entry[1] for entry in client.ask("ACL LOG")[0]] == [3, 3]
        assert client.ask("RAFT.ONCE c 1 SORT limit:list STORE limit") == [1]
    assert cluster.client(1).get("other") == b"kept"


@pytest.mark.parametrize("line", ["EVAL x", "EVAL x 4294967297 a", "LMPOP 4294967297 a b LEFT", "ZUNION 9 a"])
def test_a_wrong_number_of_keys_is_an_ordinary_error(admin: Client, log_in: LogIn, line: str) -> None:
    """Redis 14847 and 16271, Valkey 3598 and 5360."""
    client = log_in("~a ~b ~LEFT")
    check = [b"EVAL", b"return redis.acl_check_cmd(unpack(ARGV))", b"0", *line.encode().split()]
    assert client.ask(line)[0].startswith("error: ERR")
    [keys] = admin.ask(f"COMMAND GETKEYS {line}")
    assert keys == [] or keys.startswith("error: ERR Invalid")
    assert "internal" not in str([client.ask(check), admin.ask(f"ACL DRYRUN u {line}")])


@pytest.mark.parametrize("rule", ["%", "%~", "%~a", "(%)", "(%~a)", "(+get", "(~a (+get)"])
def test_a_malformed_rule_changes_nothing(admin: Client, acl_file: Path, rule: str) -> None:
    """CVE-2024-31227, CVE-2024-51741, Valkey 4214."""
    acl_file.write_text(f"{EVERYBODY}user u on {rule}\n")
    refused, not_loaded, users = admin.ask(f"ACL SETUSER u on {rule}", "ACL LOAD", "ACL USERS")
    assert (refused[:10], not_loaded[:10], users) == ("error: ERR", "error: ERR", [b"default"])


def test_a_transaction_loses_a_revoked_key(admin: Client, log_in: LogIn) -> None:
    """Redis 15673."""
    client = log_in("~a")
    admin.ask("SET a kept")
    client.ask("MULTI", "GET a", "SET a 1")
    admin.ask("ACL SETUSER u resetkeys ~b")
    assert [reply[:13] for reply in client.ask("EXEC")[0]] == ["error: NOPERM"] * 2
    assert admin.ask("GET a") == [b"kept"]


def test_the_commands_of_a_deleted_user_do_not_run_as_default(admin: Client, log_in: LogIn) -> None:
    """Redis 13274, and the security fixes of Redis 8.12.2."""
    client = log_in("~a")
    client.send(
        "MULTI | ACL DELUSER u | EVAL \"return redis.call('SET', 'other', 1)\" 0 | EXEC | SET other 1"
    )
    while client.read() != CLOSED:
        pass
    client = log_in("~a")
    client.send("BLMOVE a a LEFT LEFT 0 | SET other 1")
    eventually(lambda: "flags=b" in str(admin.ask("CLIENT LIST")))
    admin.ask("ACL DELUSER u", "RPUSH a x")
    assert client.read() == CLOSED
    assert admin.ask("EXISTS other") == [0]


@pytest.mark.parametrize("subscribe", ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"])
@pytest.mark.parametrize("login", ["AUTH default x", "HELLO 3 AUTH v x"])
@pytest.mark.parametrize("revoke", ["ACL SETUSER u resetchannels", "ACL DELUSER u", "ACL LOAD"])
def test_a_subscription_ends_with_the_rights_of_the_user_who_made_it(
    admin: Client, log_in: LogIn, acl_file: Path, subscribe: str, login: str, revoke: str
) -> None:
    """Redis 15468."""
    acl_file.write_text(f"{EVERYBODY}user u on nopass +@all\nuser v on nopass &* +@all\n")
    admin.ask("ACL SETUSER v on nopass &* +@all")
    client = log_in("&news")
    client.ask(f"{subscribe} news", login)
    admin.ask(revoke, "PUBLISH news x", "SPUBLISH news x")
    assert client.read() == CLOSED


def test_a_subscription_does_not_depend_on_a_later_login(admin: Client, log_in: LogIn) -> None:
    admin.ask("ACL SETUSER v on nopass +@all")
    client = log_in("&news &old")
    client.ask("SUBSCRIBE news", "SUBSCRIBE old", "AUTH v x", "UNSUBSCRIBE old")
    admin.ask("ACL SETUSER v ~a", "ACL SETUSER u resetchannels &news", "PUBLISH news x")
    assert client.read() == [b"message", b"news", b"x"]


def test_acl_load_closes_only_those_who_lose_a_channel_or_their_user(
    admin: Client, log_in: LogIn, acl_file: Path
) -> None:
    """Redis 12171 and 14461, Valkey 3182, 3800 and 5085."""
    kept, of_default, gone, loader = [log_in("&*", name) for name in ("kept", "default", "gone", "loader")]
    for client in (kept, of_default, loader):
        client.ask("SUBSCRIBE news")
    lines = ["# A comment.", "user default on nopass ~* resetchannels +@all", "user loader on nopass +@all"]
    acl_file.write_text("\n".join([*lines, "user kept on nopass &news +@all"]))
    assert loader.ask("ACL LOAD") == [b"OK"]
    assert [client.read() for client in (of_default, gone, loader)] == [CLOSED] * 3
    assert kept.ask("PING") == admin.ask("PING") == [b"PONG"]


def test_no_password_reaches_monitor_or_the_slow_log(admin: Client, log_in: LogIn) -> None:
    """Redis 12860, Valkey 4323 and 5180."""
    monitor, client = log_in("~*"), log_in("~*")
    admin.ask("CONFIG SET slowlog-log-slower-than 0", "SLOWLOG RESET")
    monitor.ask("MONITOR")
    lines = [
        *("AUTH u secret", "AUTH u secret x", "AUTH nobody secret", "HELLO 9 AUTH u secret"),
        *("HELLO 3 junk AUTH u secret", "HELLO 3 AUTH secret", "HELLO 3 AUTH u secret junk"),
        *("ACL SETUSER secret >secret", "ACL GETUSER secret", "ACL DELUSER secret"),
        *("MIGRATE localhost x k 0 0 AUTH secret", "MIGRATE localhost x k 0 0 junk AUTH2 u secret"),
    ]
    for line in lines:
        client.ask(
            line, "MULTI", line, "ECHO shown", "EXEC", [b"EVAL", b"redis.pcall('AUTH', 'sec' .. 'ret')", b"0"]
        )
    client.ask("ECHO end")
    shown = list(iter(lambda: str(line) if "end" not in str(line := monitor.read()) else "", ""))
    logged, _ = admin.ask("SLOWLOG GET 1000", "CONFIG SET slowlog-log-slower-than 10000")
    assert "shown" in str(shown) and "redacted" in str(logged)
    assert "secret" not in f"{shown} {logged}"


def test_a_failed_login_in_a_transaction_has_a_reply(admin: Client) -> None:
    """Valkey 2287."""
    *_, (refused, pong) = admin.ask("MULTI", "AUTH nobody x", "PING", "EXEC")
    assert ("WRONGPASS" in refused, pong) == (True, b"PONG")


def test_acl_log_can_be_switched_off(admin: Client, log_in: LogIn) -> None:
    """Valkey 5162."""
    admin.ask("CONFIG SET acllog-max-len 0")
    assert is_denied(*log_in("~a").ask([b"EVAL", SCRIPT, b"0", b"GET", b"b"]))
    assert admin.ask("ACL LOG", "CONFIG SET acllog-max-len 128") == [[], b"OK"]


def test_the_commands_of_modules_are_in_the_categories(admin: Client) -> None:
    """Redis 13489, Valkey 1140."""
    of_json, writes = admin.ask("ACL CAT json", "ACL CAT write")
    assert b"json.set" in {*of_json} & {*writes}


def test_a_restart_keeps_what_a_user_wrote_before_it_lost_its_rights(make_cluster: ClusterFactory) -> None:
    """Redis 14545, Valkey 3984."""
    cluster = make_cluster(nodes=1).start()
    with closing(connect(cluster, 1)) as client:
        client.ask("ACL SETUSER u on nopass ~* +@all", "MULTI", "SET a 1", "EXEC", "AUTH u x")
        client.ask("MULTI", "SET b 2", "EXEC")
        assert client.ask("ACL SETUSER default -set", "ACL SETUSER u -set") == [b"OK"] * 2
    cluster.kill(1)
    assert cluster.start(1).client(1).mget("a", "b") == [b"1", b"2"]
