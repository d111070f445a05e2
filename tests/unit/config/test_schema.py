"""The configuration: which values are possible, and what the errors say."""

import dataclasses
import os
import re
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from respraft.config import (
    MIB,
    TICK_MS,
    ClientConfig,
    ConfigError,
    MemberConfig,
    RaftConfig,
    is_loopback,
    parse_address,
)
from respraft.config.loader import load, parse
from respraft.node.preflight import check_data_dir, exposures, http_exposure

CONTAINERS = Path(__file__).parents[3] / "conf/containers"

MINIMAL = """
[node]
id = 1
data_dir = "data/node-1"
[client]
listen = "127.0.0.1:7001"
[peer]
listen = "127.0.0.1:7101"
[http]
listen = "127.0.0.1:7201"
[cluster]
id = "demo"
"""

MEMBERS = """
members = [
    { id = 1, peer = "127.0.0.1:7101", client = "127.0.0.1:7001" },
    { id = 2, peer = "127.0.0.1:7102", client = "127.0.0.1:7002" },
]
"""


def test_values_are_read_from_the_file() -> None:
    config = parse(MINIMAL + MEMBERS + "[raft]\nheartbeat_ms = 50\n")

    assert config.node.id == 1
    assert config.node.data_dir == Path("data/node-1")
    assert config.client.listen == "127.0.0.1:7001"
    assert config.cluster.members[1] == MemberConfig(id=2, peer="127.0.0.1:7102", client="127.0.0.1:7002")
    assert config.raft.heartbeat_ms == 50


def test_missing_keys_have_their_defaults() -> None:
    config = parse(MINIMAL)

    assert config.raft == RaftConfig()
    assert config.client == ClientConfig(listen="127.0.0.1:7001")
    assert config.client.bulk_bytes_max == 64 * MIB
    assert config.cluster.members == ()


def test_the_core_gets_its_times_in_ticks() -> None:
    raft = RaftConfig()

    assert raft.heartbeat_ticks * TICK_MS == raft.heartbeat_ms == 100
    assert raft.election_ticks * TICK_MS == raft.election_timeout_ms == 500


def test_a_configuration_cannot_be_changed() -> None:
    config = parse(MINIMAL)

    with pytest.raises(dataclasses.FrozenInstanceError):
        config.raft.heartbeat_ms = 1  # type: ignore[misc]


@pytest.mark.parametrize(
    ("added", "said"),
    [
        ("[raft]\nhartbeat_ms = 100", "raft.hartbeat_ms is not known; did you mean raft.heartbeat_ms?"),
        ('[raft]\nread_mode = "fast"', "raft.read_mode is 'fast'; it must be 'read-index' or 'lease'"),
        ("[raft]\npark_ms = 100", "raft.park_ms is not known; park_ms belongs under [client]"),
        ("[raft]\ncolour = 1", "raft.colour is not known; possible are raft.heartbeat_ms, "),
        ("[rafts]\n", "rafts is not known; did you mean raft?"),
        ("[storage]\nlisten = 'x:1'", "listen belongs under [client] or [peer] or [http]"),
        ("[raft]\nheartbeat_ms = 100.0", "raft.heartbeat_ms is 100.0; it must be a whole number"),
        ("[raft]\nheartbeat_ms = true", "raft.heartbeat_ms is True; it must be a whole number"),
        ("[raft]\nheartbeat_ms = 105", "raft.heartbeat_ms is 105; it must be a multiple of 10"),
        ("[raft]\nheartbeat_ms = 0", "raft.heartbeat_ms is 0; it must be between 10 and 60000"),
        ("[raft]\nheartbeat_ms = 200", "raft.election_timeout_ms is 500; it must be at least 5 times "),
        ("[raft]\nbatch_commands_max = 0", "raft.batch_commands_max is 0; it must be between 1 and 65536"),
        ("[storage]\nblock_cache_bytes = -1", "storage.block_cache_bytes is -1; it must be between"),
    ],
)
def test_an_error_names_the_key_and_what_is_possible(added: str, said: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(said)):
        parse(MINIMAL + added)


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("id = 1\n", "", "node.id is missing; it says which of cluster.members this node is"),
        ("id = 1\n", "id = -1\n", "node.id is -1; it must be between 0 and 2147483647"),
        ("id = 1\n", "id = 3\n", "node.id is 3, but cluster.members lists only 1, 2; add this node"),
        ('"data/node-1"', "1", "node.data_dir is 1; it must be text in quotes"),
        ('"data/node-1"', '""', "node.data_dir is empty. Give it a value"),
        (
            '"127.0.0.1:7001"\n[',
            '"7001"\n[',
            "client.listen: '7001' is not an address; write host:port, such as",
        ),
        ('"127.0.0.1:7101"\n[', '"127.0.0.1:7001"\n[', "address 127.0.0.1:7001 occurs twice"),
        ('"demo"', '"two words"', "cluster.id is 'two words'; it must be 1 to 64 letters, digits"),
        ("{ id = 2", "{ id = 1", "cluster.members: id 1 occurs twice"),
        ("127.0.0.1:7102", "127.0.0.1:7101", "cluster.members: address 127.0.0.1:7101 occurs twice"),
        ("127.0.0.1:7102", "127.0.0.1:0", "peer of member 2: '127.0.0.1:0' has no valid port"),
        ('peer = "127.0.0.1:7102", ', "", "cluster.members[1].peer is missing; it has no default"),
        ("{ id = 2", "{ port = 3, id = 2", "cluster.members[1].port is not known"),
        ("[node]\n", "node = 3\n[nodes]\n", "node must be a section: write [node] on a line of its own"),
    ],
)
def test_an_error_about_a_required_key_says_what_is_wrong(old: str, new: str, said: str) -> None:
    text = MINIMAL + MEMBERS
    assert old in text

    with pytest.raises(ConfigError, match=re.escape(said)):
        parse(text.replace(old, new, 1))


def test_members_must_be_a_list_of_tables() -> None:
    with pytest.raises(ConfigError, match=r"cluster.members must be a list of \{ id = 1, peer = "):
        parse(MINIMAL + "members = [1, 2]")


@pytest.mark.parametrize(
    ("added", "said"),
    [
        ("query_buffer_bytes_max = 1048576", "client.query_buffer_bytes_max is 1048576; it must be at least"),
        (
            "in_flight_bytes_max = 536870912",
            "client.in_flight_bytes_hard_max is 268435456; it must be at least",
        ),
        ("query_buffer_bytes_max = 1073741824", "peer.message_bytes_max is 536870912; it must be at least"),
    ],
)
def test_limits_that_contradict_each_other_are_refused(added: str, said: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(said)):
        parse(MINIMAL.replace("[client]\n", f"[client]\n{added}\n"))


def test_a_frame_must_have_room_for_a_fragment() -> None:
    with pytest.raises(ConfigError, match=r"peer.frame_bytes_max is 262144; it must be at least twice"):
        parse(MINIMAL.replace("[peer]\n", "[peer]\nframe_bytes_max = 262144\n"))


def test_an_error_names_the_file(tmp_path: Path) -> None:
    path = tmp_path / "respraft.toml"

    with pytest.raises(ConfigError, match="respraft.toml: cannot be read: No such file"):
        load(path)
    path.write_text("[node\n")
    with pytest.raises(ConfigError, match="respraft.toml: is not valid TOML: .*line 1"):
        load(path)
    path.write_bytes(b"\xff")
    with pytest.raises(ConfigError, match="respraft.toml: is not UTF-8"):
        load(path)
    path.write_text("[node]\nid = -1\n")
    with pytest.raises(ConfigError, match="respraft.toml: node.id is -1"):
        load(path)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:7001", ("127.0.0.1", 7001)),
        ("node-1.example:65535", ("node-1.example", 65535)),
        ("[::1]:1", ("::1", 1)),
    ],
)
def test_an_address_is_split_into_host_and_port(text: str, address: tuple[str, int]) -> None:
    assert parse_address(text) == address


@pytest.mark.parametrize(
    "text",
    ["", ":", "7001", ":7001", "host:", "::1:7001", "[]:1", "[host]:1", "a b:1", "http://host:1", "[::1:1"],
)
def test_an_invalid_address_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match=r"(is not an address; write host:port, such as|has no valid port)"):
        parse_address(text)


@pytest.mark.parametrize("port", ["0", "65536", "-1", "+1", "7k", "99999999999999999999", "\u0661"])
def test_an_invalid_port_is_refused(port: str) -> None:
    with pytest.raises(ConfigError, match="must be a number between 1 and 65535"):
        parse_address(f"host:{port}")


def test_which_hosts_are_loopback() -> None:
    assert all(map(is_loopback, ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "localhost"]))
    assert not any(
        map(is_loopback, ["0.0.0.0", "::", "10.0.0.1", "::ffff:10.0.0.1", "fe80::1%eth0", "node-1"])
    )


def test_there_is_a_warning_for_ports_that_other_hosts_can_reach() -> None:
    assert exposures(parse(MINIMAL)) == []
    text = MINIMAL.replace("127.0.0.1", "0.0.0.0").replace("[peer]", "[peer]\ntrust_network = true")
    client, peer = exposures(parse(text))
    assert client.startswith("client.listen = 0.0.0.0:7001: without a password, the node serves only ")
    assert peer.startswith(
        "peer.listen = 0.0.0.0:7101: peer.trust_network is true, so anybody who can reach "
    )
    assert http_exposure(parse(text)).startswith(
        "http.listen = 0.0.0.0:7201: anybody who can reach this port can read metrics"
    )


def test_without_a_secret_other_hosts_cannot_reach_the_peer_port() -> None:
    text = MINIMAL.replace("127.0.0.1:7101", "10.0.0.1:7101")
    with pytest.raises(ConfigError, match=r"peer.listen is 10.0.0.1:7101, .* and cluster.secret is missing"):
        parse(text)
    config = parse(text.replace("[cluster]", '[cluster]\nsecret = "a long random secret"'))
    assert exposures(config) == []
    assert "a long random secret" not in repr(config)


def test_a_secret_that_can_be_guessed_is_refused() -> None:
    with pytest.raises(ConfigError, match=r"cluster.secret has 5 characters; it must have at least 16"):
        parse(MINIMAL.replace("[cluster]", '[cluster]\nsecret = "guess"'))


def test_there_is_no_warning_for_a_client_port_with_a_password() -> None:
    text = MINIMAL.replace("127.0.0.1:7001", "0.0.0.0:7001")
    assert exposures(parse(text.replace("[client]", '[client]\nrequirepass = "pa55"'))) == []
    [exposure] = exposures(parse(text.replace("[client]", "[client]\ntrust_network = true")))
    assert "can read, change and delete all data" in exposure


def test_a_sentinel_port_that_other_hosts_can_reach_has_a_warning() -> None:
    text = MINIMAL.replace("[client]", '[client]\nsentinel_listen = "0.0.0.0:26379"\ntrust_network = true')
    [exposure] = exposures(parse(text))
    assert exposure.startswith("client.sentinel_listen = 0.0.0.0:26379: ")
    assert exposures(parse(text.replace("[client]", '[client]\nrequirepass = "pa55"'))) == []


def test_the_password_may_come_from_a_file(tmp_path: Path) -> None:
    path = tmp_path / "password"
    path.write_text("pa55\n")
    text = MINIMAL.replace("[client]", f'[client]\nrequirepass_file = "{path}"')
    assert parse(text).client.requirepass == "pa55"
    with pytest.raises(ConfigError, match=r"client.requirepass and client.requirepass_file are both given"):
        parse(text.replace("[client]", '[client]\nrequirepass = "pa55"'))


def test_the_configuration_never_shows_the_password() -> None:
    assert "pa55" not in repr(parse(MINIMAL.replace("[client]", '[client]\nrequirepass = "pa55"')))
    with pytest.raises(ConfigError, match=r"^client.requirepass must be text in quotes$"):
        parse(MINIMAL.replace("[client]", "[client]\nrequirepass = 55"))


def test_a_switch_is_true_or_false() -> None:
    assert parse(MINIMAL.replace("[client]", "[client]\ntrust_network = true")).client.trust_network
    with pytest.raises(ConfigError, match=r"client.trust_network is 2; it must be true or false"):
        parse(MINIMAL.replace("[client]", "[client]\ntrust_network = 2"))


def test_the_three_containers_form_one_cluster(tmp_path: Path) -> None:
    (tmp_path / "client_password").write_text("pa55")
    (tmp_path / "cluster_secret").write_text("a long random secret")
    texts = [path.read_text(encoding="utf-8") for path in sorted(CONTAINERS.glob("node-*.toml"))]
    configs = [parse(text.replace("/run/secrets", str(tmp_path))) for text in texts]

    assert [config.node.id for config in configs] == [1, 2, 3]
    assert all(config.cluster == configs[0].cluster for config in configs)
    assert {config.client.requirepass for config in configs} == {"pa55"}
    assert {config.cluster.secret for config in configs} == {"a long random secret"}
    assert {config.http.listen for config in configs} == {"0.0.0.0:7201"}


def test_a_data_directory_of_another_user_is_refused(tmp_path: Path) -> None:
    tmp_path.chmod(0o500)
    config = parse(MINIMAL.replace("data/node-1", str(tmp_path)))
    another = os.getuid() or 65534  # root may write everywhere.
    with ProcessPoolExecutor(1, get_context("fork"), initializer=os.setuid, initargs=(another,)) as process:
        checked = process.submit(check_data_dir, config)

        with pytest.raises(ConfigError, match=rf"user {another} cannot write in .*`install -d -m 700 -o "):
            checked.result()


def test_a_key_of_the_release_before_is_ignored_with_a_warning() -> None:
    config = parse("[cluster]\ngroup_wait_ms = 1\n")
    assert config == parse("")
    assert [warning.partition(":")[0] for warning in config.warnings] == ["cluster.group_wait_ms is ignored"]
