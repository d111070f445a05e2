"""The dump of a node spares its disk and its own files."""

import errno
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from respraft.config import ConfigError, StorageConfig
from respraft.migration.dump_file import Plan, write_rdb
from respraft.storage.state_memory import MemoryStateStore


def test_a_short_disk_ends_the_export_and_gets_its_space_back(tmp_path):
    total = shutil.disk_usage(tmp_path).total
    with ThreadPoolExecutor(1) as thread:  # The job lowers the priority of its thread.
        error = thread.submit(
            write_rdb, tmp_path / "new.rdb", total, False, Plan(aof=True), MemoryStateStore()
        ).result()
    assert (error.errno, list(tmp_path.iterdir())) == (errno.ENOSPC, [])


@pytest.mark.parametrize("key", ["dbfilename", "appenddirname", "appendfilename"])
@pytest.mark.parametrize(
    "name", ["raft", "log.mark", "lock", "saving", "rejoin.json", "removed", "founding", "log.mark.new"]
)
def test_no_file_of_redis_has_the_name_of_one_of_the_node(key, name):
    with pytest.raises(ConfigError, match="a node has a file of its own"):
        StorageConfig(**{key: name})
