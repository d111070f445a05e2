"""`server --check` passes only if the first start will, and changes nothing."""

import shutil
import socket
from contextlib import ExitStack

import pytest

from respraft.migration.first_start import build
from respraft.migration.import_files import check, open_files
from tests.integration.commands import respraft
from tests.integration.ports import LOOPBACK, free_base
from tests.integration.swapping.killed_loads import config_for
from tests.integration.swapping.test_first_start import AOF, RDB, SET, aof, commands, files_in, put, rdb


def checked(home, files, lines="", *flags):
    """Run the check while the client port is taken. Return its exit code and its messages."""
    data, scratch, port = home / "data", home / "scratch", free_base([100, 200])
    data.mkdir()
    scratch.mkdir()
    put(data, files)
    put(home, {"redis.conf": f"bind {LOOPBACK}\nport {port}\ndir {data}\n{lines}\n".encode()})
    changed_ns = data.stat().st_mtime_ns
    with socket.create_server((LOOPBACK, port)):
        ended = respraft("server", home / "redis.conf", "--check", *flags, TMPDIR=str(scratch))
    assert (files_in(data), data.stat().st_mtime_ns, list(scratch.iterdir())) == (files, changed_ns, [])
    return ended.returncode, ended.stderr


@pytest.mark.parametrize(
    ("files", "lines", "error"),
    [
        ({"dump.rdb": rdb(database=20)}, "", "'k' in database 20"),
        ({"dump.rdb": rdb()[:-1] + b"!"}, "", "checksum is wrong"),
        (aof(SET + commands("LPUSH k a")), "appendonly yes", "WRONGTYPE"),
        (aof(SET[:-1]), "appendonly yes\naof-load-truncated no", "redis-check-aof --fix"),
    ],
)
def test_it_refuses_what_the_start_would(tmp_path, files, lines, error):
    code, said = checked(tmp_path, files, lines)
    assert code == 2 and error in said and "will load" not in said


def test_it_refuses_a_disk_without_room(tmp_path):
    reserve = 1 << 40
    if shutil.disk_usage(tmp_path).free > reserve:
        pytest.skip("the disk is larger than the largest reserve")
    code, said = checked(
        tmp_path, RDB, "", *[f"--storage-free-bytes-{each}={reserve}" for each in ("min", "warn")]
    )
    assert code == 2 and "Make room" in said


@pytest.mark.parametrize("files", [RDB, {}])
def test_it_refuses_a_taken_port_that_redis_will_not_free(tmp_path, files):
    with socket.create_server((LOOPBACK, 0)) as other:
        code, said = checked(tmp_path, files, "", f"--peer-listen={LOOPBACK}:{other.getsockname()[1]}")
    assert code == 2 and "peer.listen" in said


@pytest.mark.parametrize(
    ("files", "lines", "must_save"),
    [
        (RDB, "", False),
        ({}, "", True),
        (RDB, 'save ""', True),
        (RDB, "shutdown-on-sigterm nosave", True),
        (AOF, 'save ""\nappendonly yes', False),
    ],
)
def test_it_says_when_redis_must_save_first(tmp_path, files, lines, must_save):
    code, said = checked(tmp_path, files, lines)
    assert (code, "must save first" in said, "will load" in said) == (0, must_save, bool(files))


def test_a_rewrite_may_delete_the_files_meanwhile(tmp_path):
    put(tmp_path, aof(rdb(), commands("SET other 1")))
    manifest = tmp_path / "appendonlydir/appendonly.aof.manifest"

    def rewrite():
        shutil.rmtree(manifest.parent, ignore_errors=True)

    assert build(config_for(tmp_path), manifest, tmp_path / "state", rewrite) == 2


def test_a_transaction_that_redis_is_still_appending_is_no_damage(tmp_path):
    put(tmp_path, {"a.aof": SET + commands("MULTI")})
    with ExitStack() as stack, (tmp_path / "a.aof").open("ab", buffering=0) as redis:
        [(path, kept_open)] = open_files(tmp_path / "a.aof", stack)
        assert check(path, lambda _size: redis.write(SET), kept_open=kept_open).size == len(SET)
