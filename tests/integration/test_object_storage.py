"""Wherever a file of a backup is named, an object in a real S3 server works too."""

import random
from contextlib import nullcontext

import pytest

from respraft.backup.paths import backup_path
from tests.integration.cluster import Cluster
from tests.integration.commands import address, done
from tests.integration.groups import Sharded
from tests.integration.object_store import ACCESS_KEY, BUCKET, SECRET_KEY, running_store
from tests.integration.restores.bucket import running_bucket
from tests.integration.test_point_in_time import keys_in, run

pytestmark = pytest.mark.requires_tool("rclone")


@pytest.fixture(scope="module", autouse=True)
def store(tmp_path_factory):
    with running_store(tmp_path_factory.mktemp("store")) as running:
        yield running


@pytest.fixture(params=["directory", "bucket", "mock"])
def place(request, tmp_path):
    with running_bucket() if request.param == "mock" else nullcontext():
        yield backup_path(
            tmp_path / "new" if request.param == "directory" else f"{BUCKET}//{tmp_path.name} ü/"
        )


@pytest.mark.parametrize("size", [0, 1, 20 << 20])
def test_a_file_is_read_as_it_was_written(place, size):
    content, file = random.Random(size).randbytes(size), place / "folder" / "file"
    with file.create(size) as stream:
        stream.write(content)
    with file.open() as stream:
        assert stream.read() == content == file.read_bytes()
    assert (place.folders(), [*place.files()], [*file.parent.files()]) == (["folder"], [], ["file"])
    assert (file.is_file(), file.is_dir(), place.is_file(), place.is_dir()) == (True, False, False, True)
    file.delete()
    file.delete()
    with pytest.raises(FileNotFoundError):
        file.open()


def test_an_interrupted_write_leaves_nothing(place):
    def write():
        with (place / "file").create(0) as stream:
            stream.write(bytes(20 << 20))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write()
    assert not list(place.files())


def test_each_tool_takes_an_object(tmp_path):
    with Cluster(tmp_path, nodes=1).start() as cluster, cluster.client(1) as client:
        client.set("key", "value")
        run("backup", address(cluster, 1), f"{BUCKET}/one/a.backup")
        assert "exists already" in run("backup", address(cluster, 1), f"{BUCKET}/one/a.backup", code=2)
        assert "1 key" in run("verify", f"{BUCKET}/one/a.backup")
        run("restore", f"{BUCKET}/one/a.backup", "--dir", tmp_path / "new")
        assert keys_in(tmp_path / "new") == {"key"}
        run("export", f"{BUCKET}/one/a.backup", f"{BUCKET}/one/dump.rdb")
        client.flushall()
        done("import", f"{BUCKET}/one/dump.rdb", address(cluster, 1))
        assert client.get("key") == b"value"


def test_a_sharded_backup_is_a_prefix(tmp_path):
    with Sharded(tmp_path, nodes=1) as groups, groups.start().create().client() as client:
        client.set(key := groups.key_of(2), 1)
        run("backup", groups.addresses()[0], f"{BUCKET}/groups")
    assert "1 key in 2 groups" in run("verify", f"{BUCKET}/groups/")
    run("restore", f"{BUCKET}/groups", "--dir", tmp_path / "new")
    assert keys_in(tmp_path / "new/group-2") == {key}


@pytest.mark.parametrize(
    ("url", "variables", "says"),
    [
        ("s3://other/file", {}, "NoSuchBucket"),
        (f"{BUCKET}/missing", {}, "404"),
        (f"{BUCKET}/file", {"AWS_SECRET_ACCESS_KEY": f"{SECRET_KEY}2"}, "Check AWS_ACCESS_KEY_ID"),
        (f"{BUCKET}/file", {"AWS_ACCESS_KEY_ID": f"{ACCESS_KEY}\n"}, "line break"),
        (f"{BUCKET}/file", {"AWS_ENDPOINT_URL": "127.0.0.1:1"}, "must be like"),
        (f"s3://{ACCESS_KEY}:{SECRET_KEY}@bucket/file", {}, "belong in the variables"),
    ],
)
def test_an_error_names_its_cause_and_no_key(monkeypatch, url, variables, says):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    text = run("verify", url, code=2)
    assert says in text
    assert ACCESS_KEY not in text
    assert SECRET_KEY not in text
