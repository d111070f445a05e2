"""Redis propagates some commands in forms that it takes from no client. They load as they do there."""

import io

import pytest

from respraft.migration.import_files import check, find_files
from respraft.migration.replay import replay
from respraft.migration.summaries import summary_of
from respraft.rdb.file_reader import RdbReader
from tests.integration.redis import redis_server

COMMON = [
    *[f"XADD a MAXLEN ~ 1 LIMIT 2 {number} LIMIT 1" for number in range(1, 8)],
    *[f"xadd limit limit 2 minid ~ 1 {number} f v" for number in range(1, 8)],
    "XTRIM limit MINID ~ 7 LIMIT 2",
    "XTRIM limit LIMIT 2 MAXLEN ~ 0",
]
OWN = {
    "redis-server": [],
    "redis-server-8.8": ["XADD a IDMP p i MAXLEN ~ 1 LIMIT 2 * f v", "XTRIM limit MAXLEN ~ 0 LIMIT 2 DELREF"],
    "valkey-server": ["HSETEX h NX EX 1000 FIELDS 1 a 1", "SET k v", "DELIFEQ k v"],
}


def summaries(rdb):
    return {entry.key: summary_of(entry, 0) for entry in RdbReader(io.BytesIO(rdb)).items()}


@pytest.mark.parametrize(
    "program", [pytest.param(each, marks=pytest.mark.requires_tool(each)) for each in OWN]
)
def test_an_aof_gives_the_data_of_its_server(tmp_path, program):
    flags = "--appendonly", "yes", "--appendfsync", "always", "--stream-node-max-entries", "2"
    with redis_server(tmp_path, *flags, program=program) as client:
        for line in (*COMMON, *OWN[program], "SAVE"):
            client.execute_command(*line.split())
    files = [check(path, int) for path in find_files(tmp_path / "appendonlydir")]
    assert replay(files, result := io.BytesIO(), tmp_path, int).lines() == []
    assert summaries(result.getvalue()) == summaries((tmp_path / "dump.rdb").read_bytes())
