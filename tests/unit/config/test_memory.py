"""`node.memory_bytes` has a default that suits the host, and caches and buffers fit into it."""

from dataclasses import replace

import pytest

from respraft.config import ConfigError, TlsConfig
from respraft.config.loader import parse
from respraft.config.memory import default_bytes, fitted, host_bytes, shortage
from respraft.config.values import GIB, MIB


def config_with(node="", storage=""):
    listeners = "".join(
        f'[{name}]\nlisten = "127.0.0.1:{port}"\n' for port, name in enumerate(("client", "peer", "http"), 1)
    )
    return parse(f'{listeners}[node]\ndata_dir = "data"\n{node}\n[storage]\n{storage}')


@pytest.mark.parametrize(
    ("host", "nodes", "expected"),
    [
        (64 * GIB, 1, 16 * GIB),
        (8 * GIB, 1, 3 * GIB),
        (2 * GIB, 1, 1536 * MIB),
        (GIB, 1, 768 * MIB),
        (512 * MIB, 1, 384 * MIB),
        (128 * MIB, 1, 256 * MIB),
        (48 * GIB, 3, 4 * GIB),
        (16 * GIB, 3, 3 * GIB),
        (4 * GIB, 3, GIB),
    ],
)
def test_the_default_is_a_share_of_the_host(host, nodes, expected):
    assert default_bytes(host, nodes) == expected


@pytest.mark.parametrize(
    ("groups", "files"),
    [
        ("0::/", {"memory.max": 512 * MIB}),
        ("0::/a", {"a/memory.high": 512 * MIB, "a/memory.max": 600 * MIB}),
        ("0::/a", {"a/memory.high": "max", "a/memory.max": 512 * MIB}),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 512 * MIB, "memory.max": 600 * MIB}),
        ("3:cpu:/x\n4:memory:/a:b\n0::/", {"memory/a:b/memory.limit_in_bytes": 512 * MIB}),
        ("4:memory:/docker/unmounted", {"memory/memory.limit_in_bytes": 512 * MIB}),
    ],
)
def test_the_lowest_limit_of_the_cgroups_counts(tmp_path, groups, files):
    physical = host_bytes(tmp_path)
    named = {f"sys/fs/cgroup/{name}": value for name, value in files.items()}
    for name, value in {"proc/self/cgroup": groups, **named}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")
    assert physical > host_bytes(tmp_path) == 512 * MIB


@pytest.mark.parametrize(("gib", "grown"), [(2, 0), (3, 1), (4, 2), (16, 8)])
def test_a_large_memory_grows_the_row_cache_alone(gib, grown):
    config = config_with(f"memory_bytes = {gib * GIB}")
    storage = replace(config.storage, row_cache_bytes=32 * MIB + grown * GIB)
    assert fitted(config, 64 * GIB) == replace(config, storage=storage)


def test_a_row_cache_that_is_set_does_not_grow():
    config = fitted(config_with(storage=f"row_cache_bytes = {32 * MIB}"), 16 * GIB)
    assert (config.node.memory_bytes, config.storage.row_cache_bytes) == (4 * GIB, 32 * MIB)


def test_the_row_cache_leaves_room_for_a_block_cache_that_is_set():
    config = config_with(f"memory_bytes = {11 * GIB}", f"block_cache_bytes = {8 * GIB + 36 * MIB}")
    assert fitted(config, 16 * GIB).storage.row_cache_bytes == GIB + 32 * MIB


@pytest.mark.parametrize(
    ("host", "block_cache", "memory", "grown"),
    [(4096, 512, 3072, 512), (4096, 3072, 5120, 0), (16384, 12288, 14336, 0), (65536, 4096, 20480, 8192)],
)
def test_the_row_cache_leaves_the_host_to_a_block_cache_that_is_set(host, block_cache, memory, grown):
    config = fitted(config_with(storage=f"block_cache_bytes = {(36 + block_cache) * MIB}"), host * MIB)
    assert (config.node.memory_bytes, config.storage.row_cache_bytes) == (memory * MIB, (32 + grown) * MIB)


def test_default_sizes_shrink_and_other_values_stay():
    config = fitted(config_with(f"memory_bytes = {256 * MIB}", f"row_cache_bytes = {20 * MIB}"), 16 * GIB)
    assert config.node.memory_bytes == 256 * MIB
    assert (config.storage.state_write_buffer_bytes, config.storage.row_cache_bytes) == (8 * MIB, 20 * MIB)
    assert (config.client.in_flight_bytes_max, config.client.output_buffer_bytes_max) == (4 * MIB, 48 * MIB)


@pytest.mark.parametrize(("limit", "value"), [(256, 5), (512, 10), (1024, 26), (2048, 64)])
def test_the_longest_value_follows_the_limit_of_a_container(limit, value):
    config = fitted(config_with(), limit * MIB)
    assert (config.client.bulk_bytes_max, config.client.query_buffer_bytes_max) == (
        value * MIB,
        2 * value * MIB,
    )
    assert not shortage(config, limit * MIB)


@pytest.mark.parametrize(
    "key", ["bulk_bytes_max", "query_buffer_bytes_max", "in_flight_bytes_max", "in_flight_bytes_hard_max"]
)
def test_other_sizes_make_room_for_one_that_is_set(key):
    size = (48 if key == "bulk_bytes_max" else 100) * MIB
    config = config_with()
    config = fitted(replace(config, client=replace(config.client, **{key: size})), 256 * MIB)
    assert getattr(config.client, key) == size


@pytest.mark.parametrize(
    ("config", "limit", "remedy"),
    [
        (config_with(), 128, "needs at least 256 MiB"),
        (config_with(f"memory_bytes = {GIB}"), 512, "lower node.memory_bytes"),
        (config_with(storage=f"block_cache_bytes = {GIB}"), 512, "the caches in [storage]"),
    ],
)
def test_a_warning_names_a_limit_that_is_too_small(config, limit, remedy):
    warning = shortage(fitted(config, limit * MIB), limit * MIB)
    assert f"container or host is {limit} MiB" in warning
    assert remedy in warning


@pytest.mark.parametrize(("tls", "limit", "clients"), [("off", 512, 10_000), ("optional", 512, 1365)])
def test_connections_with_tls_fit_into_the_memory(tls, limit, clients):
    config = config_with()
    config = replace(config, client=replace(config.client, tls=tls), tls=TlsConfig(certificate_file="a.pem"))
    assert fitted(config, limit * MIB).client.max_clients == clients


def test_the_default_memory_grows_by_a_large_cache():
    config = fitted(config_with(storage=f"block_cache_bytes = {8 * GIB + 36 * MIB}"), 16 * GIB)
    assert config.node.memory_bytes == 12 * GIB


def test_too_little_memory_is_refused():
    with pytest.raises(ConfigError, match=r"node.memory_bytes is 1000; it must be at least 268435456"):
        config_with("memory_bytes = 1000")
    with pytest.raises(ConfigError, match=r"to have room for storage.block_cache_bytes\. Raise it"):
        fitted(config_with(f"memory_bytes = {GIB}", f"block_cache_bytes = {GIB}"), 16 * GIB)
