"""The table in `storage/files.py` has every file that real nodes leave in their data directories."""

from fnmatch import fnmatch
from pathlib import Path

import pytest

from respraft.storage.directory import PARTIAL
from respraft.storage.files import TABLE, File
from tests.fixtures.make import FIXTURES
from tests.integration.cluster import ClusterFactory
from tests.integration.commands import done
from tests.integration.eventually import eventually


def unknown_files(*directories: Path) -> set[str]:
    names = {path.name.removesuffix(PARTIAL) for directory in directories for path in directory.iterdir()}
    assert File.LOG in names
    return {name for name in names - {"dump.rdb"} if not any(fnmatch(name, file) for file in TABLE)}


def test_a_save_a_backup_a_crash_and_a_repair_leave_only_known_files(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster(settings={"backup": {"directory": str(tmp_path / "backups")}}).start()
    directories = [node.data for node in cluster.nodes.values()]
    with cluster.client(3) as client:
        client.set("key", "value")
        client.save()
    eventually(lambda: any((each / File.BACKUP_OWNERSHIP).exists() for each in directories))
    cluster.kill(3)
    assert not unknown_files(*directories)

    config = cluster.nodes[3].directory / "respraft.toml"
    done("repair", "--rejoin", "--even-if-whole", "--yes", "--config", config)
    assert not unknown_files(*directories)

    cluster.start(3)
    cluster.stop(3)
    assert not unknown_files(*directories)


@pytest.mark.parametrize("kind", ["server", "library"])
def test_the_directories_of_all_releases_have_only_known_files(kind: str) -> None:
    assert not unknown_files(*FIXTURES.glob(f"*/{kind}"))
