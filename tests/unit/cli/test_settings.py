"""The flags and variables of `respraft server`, and what `--check` and `--help` print."""

import os
import re
import shlex
import socket
from pathlib import Path
from unittest.mock import patch

import pytest

from respraft.cli import main, settings
from respraft.config import Config, MemberConfig
from respraft.config.keys import KEYS
from respraft.config.loader import parse
from respraft.config.printing import example
from tests.integration.ports import free_base

PROJECT = Path(__file__).parents[3]
SECRET = "0123456789abcdef-hunter2"
PARSER = main.make_parser()


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with patch.dict(os.environ, {"HOME": str(tmp_path / "me")}, clear=True):
        yield


def configured(line: str = "", **variables: str) -> Config:
    os.environ.update(variables)
    return settings.configuration(PARSER.parse_args(["server", *shlex.split(line)]))


def test_without_arguments_a_node_founds_a_cluster_on_the_port_of_redis():
    config = configured()
    assert list(config.listeners.values()) == ["127.0.0.1:6379", "127.0.0.1:6479", "127.0.0.1:6579"]
    assert (config.node.data_dir, config.cluster.init) == (Path("respraft-data"), True)


@pytest.mark.parametrize(
    ("line", "addresses"),
    [
        ("--port 7000", "127.0.0.1:7000 127.0.0.1:7100 127.0.0.1:7200"),
        ("--bind ::1", "[::1]:6379 [::1]:6479 [::1]:6579"),
        ("--bind '*'", "0.0.0.0:6379 127.0.0.1:6479 127.0.0.1:6579"),
        (f"--bind 10.0.0.1 --cluster-secret {SECRET}", "10.0.0.1:6379 10.0.0.1:6479 127.0.0.1:6579"),
        ("--client-listen 127.0.0.2:1 --port 2 --http-listen h:9", "127.0.0.2:2 127.0.0.2:102 h:9"),
        ("--node-id 2 --cluster-members a,b --peer-trust-network", "b:6379 b:6479 127.0.0.1:6579"),
        ("--node-id 1 --cluster-members a:1@p:5 --peer-trust-network", "a:1 p:5 127.0.0.1:201"),
        (
            "--node-id 1 --cluster-members a:1@5 --bind 0.0.0.0 --peer-trust-network",
            "0.0.0.0:1 0.0.0.0:5 127.0.0.1:201",
        ),
    ],
)
def test_the_other_addresses_follow_that_for_clients(line, addresses):
    assert " ".join(configured(line).listeners.values()) == addresses


def test_a_node_on_all_addresses_announces_one_of_them():
    assert configured("--bind 0.0.0.0").announced == ("127.0.0.1:6479", "127.0.0.1:6379")
    for address in configured(f"--bind 0.0.0.0 --requirepass x --cluster-secret {SECRET}").announced:
        assert not address.startswith("0.0.0.0")
        with socket.socket() as trial:
            trial.bind((address.partition(":")[0], 0))


def test_members_have_a_short_form():
    config = configured(
        "--node-id 7 --port 7000 --cluster-members '7=[::1], 8=b:1@c:2' --cluster-members 9=d:3@4"
    )
    assert config.cluster.id == "respraft"
    assert config.cluster.members == (
        MemberConfig(id=7, client="[::1]:7000", peer="[::1]:7100"),
        MemberConfig(id=8, client="b:1", peer="c:2"),
        MemberConfig(id=9, client="d:3", peer="d:4"),
    )


@pytest.mark.parametrize(
    ("text", "line", "founds"),
    [
        ("[client]\nmax_clients = 5", "", True),
        ('[peer]\nlisten = "127.0.0.1:1"', "", False),
        ('[peer]\nlisten = "127.0.0.1:1"', "--cluster-init", True),
        ("", "--peer-listen 127.0.0.1:1", True),
        ("", "--cluster-init no", False),
        ("", f"--cluster-secret {SECRET}", False),
        ("", f"--cluster-secret {SECRET} --cluster-init yes", True),
        ("", f"--cluster-secret {SECRET} --group 2", False),
        ("", f"--cluster-secret {SECRET} --port 0 --unixsocket s", False),
        ("[cluster]\ninit = true", f"--cluster-secret {SECRET}", True),
        ("", "--bind 0.0.0.0 --requirepass x", True),
        ("", "--bind 0.0.0.0 --requirepass x --peer-trust-network", False),
        ("", "--peer-listen 10.0.0.1:1 --peer-trust-network", False),
        ("", "--peer-trust-network", True),
        ("[cluster]\ninit = true", "--join 127.0.0.1:1", False),
        ("", "--node-id 1 --cluster-members localhost", False),
    ],
)
def test_which_nodes_found_a_cluster(text, line, founds):
    Path("n.toml").write_text(text)
    assert configured(f"n.toml {line}").cluster.init == founds


def test_a_flag_wins_over_a_variable_and_that_over_the_file():
    Path("n.toml").write_text("[client]\nmax_clients = 1\nslowlog_max = 1\nacl_log_max = 1")
    client = configured(
        "--client-max-clients 3",
        RESPRAFT_CONFIG="n.toml",
        RESPRAFT_CLIENT_MAX_CLIENTS="2",
        RESPRAFT_CLIENT_SLOWLOG_MAX="2\r",
        RESPRAFT_CLIENT_ACL_LOG_MAX="",
    ).client
    assert (client.max_clients, client.slowlog_max, client.acl_log_max) == (3, 2, 1)


def test_a_secret_replaces_the_file_of_a_lower_source():
    assert (
        configured("--requirepass new", RESPRAFT_CLIENT_REQUIREPASS_FILE="gone").client.requirepass == "new"
    )


def test_each_key_is_a_flag_and_a_variable():
    wanted = parse(example())
    values = {
        key: str(getattr(getattr(wanted, key.section), key.field.name))
        for key in KEYS.values()
        if key.field.default != ()
    }
    values[KEYS["cluster.members"]] = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    values[KEYS["cluster.join"]] = values[KEYS["client.more_hosts"]] = ""
    by_flags = configured(shlex.join(f"{key.flag}={value}" for key, value in values.items()))
    by_variables = configured(**{key.variable: value for key, value in values.items()})
    assert by_flags == by_variables == wanted
    assert set(by_flags.origins) == set(KEYS)
    assert set(by_variables.origins) == {str(key) for key, value in values.items() if value}


def test_variables_of_kubernetes_and_of_the_build_are_ignored_in_silence():
    variables = dict.fromkeys(("RESPRAFT_COMPILE", "RESPRAFT_COMPILE_IN", "RESPRAFT_REQUIRE_TOOLS"), "1")
    for service in ("RESPRAFT", "RESPRAFT_CLIENT", "RESPRAFT_CLUSTER", "RESPRAFT_NODE_1"):
        variables |= dict.fromkeys((f"{service}_PORT", f"{service}_PORT_7001_TCP"), "tcp://10.0.0.1:7001")
        for end in (
            "SERVICE_HOST",
            "SERVICE_PORT",
            "SERVICE_PORT_PEER",
            "PORT_1_TCP_PORT",
            "PORT_1_UDP_ADDR",
        ):
            variables[f"{service}_{end}"] = "7001"
    plain = configured()
    config = configured(**variables)
    assert (config, config.warnings) == (plain, ())


@pytest.mark.parametrize(
    ("variable", "meant"),
    [
        ("RESPRAFT_NODE_DATADIR", "RESPRAFT_NODE_DATA_DIR"),
        ("RESPRAFT_PASSWORD", "RESPRAFT_CLIENT_REQUIREPASS"),
        ("RESPRAFT_PORT", "RESPRAFT_CLIENT_LISTEN"),
        ("RESPRAFT_PEER_PORT", "RESPRAFT_PEER_LISTEN"),
        ("respraft_node_id", "RESPRAFT_NODE_ID"),
    ],
)
def test_a_misspelt_variable_gets_a_warning(variable, meant):
    [warning] = configured(**{variable: "7000"}).warnings
    assert warning == f"the environment variable {variable} is ignored; did you mean {meant}?"


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("--maxclient 5", "--maxclient is not known; did you mean --maxclients?"),
        ("--initial-cluster a=b", "did you mean --cluster-members?"),
        ("--listen-client-urls x", "did you mean --port or --bind or --client-listen?"),
        ("--port 1 --log-level info", "--log-level is not known; a node logs to stderr"),
        ("--password=hunter2", "--password is not known"),
        ("-ahunter2", "-a is not known"),
        ("--node.data_dir x", "did you mean --dir or --node-data-dir?"),
        ("--client-max-cl 5", "--client-max-cl is not known"),
        ("--chek", "did you mean --check?"),
        ("--requirepass my hunter2", "--requirepass takes one value"),
        ("a.toml hunter2", "too many arguments"),
        ("--port 0", "--port: with port 0, no client could connect"),
        ("--port 65500", "--port: client.listen has the port 65500, so peer.listen cannot be 100 above it"),
        ("--bind :hunter2@a", "--bind: '...@a' is not one host"),
        ("--client-announce bob:hunter2@a:1", "'...@a:1' is not an address"),
        ("--peer-listen hunter2@a:0", "'...@a:0' has no valid port"),
        ("--join hunter2@a:1", "--join: cluster.join has a URL; write host:port"),
        pytest.param(f"--dir {'d' * 300}", "cannot be used: File name too long", id="long directory"),
        pytest.param(f"--unixsocket {'s' * 108}", "The path is too long", id="long socket"),
        ("--unixsocket .", "This file exists and is not a socket"),
        ("--bind a:1", "--bind: 'a:1' is not one host"),
        ("--join redis://:hunter2@a:1", "--join: cluster.join has a URL; write host:port"),
        (
            "--cluster-members a=http://b:2380",
            "--cluster-members: cluster.members has a URL; write ID=HOST:PORT",
        ),
        ("--bind 10.0.0.2 --join a:1", "reach the port. Without a file, use --cluster-secret or"),
        ("--cluster-members a,b", "Without a file, use --node-id"),
        ("--cluster-secret hunter2", "--cluster-secret: cluster.secret has 7 characters"),
        ("--raft-heartbeat-ms 1s", "respraft: --raft-heartbeat-ms: raft.election_timeout_ms is 500"),
        ("--tls-certificate-file gone", "respraft: --tls-certificate-file: "),
        (
            "--node-memory-bytes 256mb --storage-block-cache-bytes 1gb",
            "--storage-block-cache-bytes: node.memo",
        ),
    ],
)
def test_an_error_names_the_flag_and_no_secret(line, said, capsys):
    assert main.main(["server", "--check", *shlex.split(line)]) == 2
    error = capsys.readouterr().err
    assert said in error and "hunter2" not in error


def test_a_removed_flag_only_warns(capsys):
    assert configured("--cluster-group-wait-ms 0") == configured()
    assert "cluster.group_wait_ms is ignored" in capsys.readouterr().err


def test_an_error_names_the_variable(capsys):
    os.environ["RESPRAFT_CLIENT_PARK_MS"] = "soon"
    assert main.main(["server"]) == 2
    assert capsys.readouterr().err.startswith("respraft: RESPRAFT_CLIENT_PARK_MS: client.park_ms is 'soon'")


def test_check_prints_the_settings_without_secrets_while_the_port_is_in_use(capsys):
    port = free_base([100, 200])
    line = f"--port {port} --dir 'd \"\U0001f600' --client-park-ms 1s --join 127.0.0.1:1"
    with socket.create_server(("127.0.0.1", port)):
        assert main.main(["server", "--check", *shlex.split(line), "--requirepass", SECRET]) == 0
    printed = capsys.readouterr()
    assert parse(printed.out) == configured(line)
    assert "hunter2" not in printed.out + printed.err
    assert not list(Path().iterdir())


def test_check_warns_of_a_socket_without_a_directory_but_not_of_one_in_use(capsys):
    assert main.main(["server", "--check", "--unixsocket", "gone/a.sock"]) == 0
    assert "There is no directory" in capsys.readouterr().err
    with socket.create_server("a.sock", family=socket.AF_UNIX):
        assert main.main(["server", "--check", "--unixsocket", "a.sock"]) == 0
    assert "a.sock" not in capsys.readouterr().err


@pytest.mark.parametrize("command", ["server", "recover", "restore a.backup"])
def test_the_refusals_of_a_redis_conf_are_listed_line_by_line(command, capsys):
    Path("redis.conf").write_text("port 1\nappendonly maybe\n")
    assert main.main([*command.split(), "--config", "redis.conf"]) == 2
    assert "  redis.conf:2: appendonly: it must be yes or no" in capsys.readouterr().err.splitlines()


def test_a_directory_with_names_that_a_node_would_overwrite_is_refused(capsys):
    Path("worker").mkdir()
    assert main.main(["server", "--check", "--dir", "."]) == 2
    assert "holds no node, but has worker" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["repair --rejoin", "recover --yes", "skip --index 1 --term 1"])
def test_the_commands_for_a_stopped_node_take_its_flags_and_create_no_wrong_directory(line, capsys):
    assert main.main([*line.split(), "--port", "7000", "--dir", "elsewhere"]) == 2
    assert re.search("elsewhere|no other member", capsys.readouterr().err)
    assert not list(Path().iterdir())


def test_help_lists_every_flag_and_cites_the_example(capsys):
    with pytest.raises(SystemExit):
        main.main(["server", "--help"])
    assert {"--example-config", *(key.flag for key in KEYS.values())} <= set(capsys.readouterr().out.split())
    assert main.main(["server", "--example-config"]) == 0
    assert capsys.readouterr().out == (PROJECT / "conf/respraft.toml").read_text(encoding="utf-8")
