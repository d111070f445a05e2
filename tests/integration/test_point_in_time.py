"""Real nodes archive their log, and an operator gets any moment back."""

import json
import random
import re
import shutil
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

from respraft.backup import download
from respraft.backup.paths import backup_path
from respraft.backup.planner import Target
from respraft.backup.point_in_time import PointInTime, loader
from respraft.backup.points import point_of, time_text
from respraft.backup.reader import Reader
from respraft.backup.restore import open_state
from respraft.cli.data.times import parse_time
from respraft.commands.registry import lookup
from respraft.config import StorageConfig
from respraft.engine.state_machine import KeyspaceMachine
from respraft.net.client import Server
from respraft.storage.state_directory import StateDirectories
from tests.integration import clocks
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.manual import blocks_of, replaced
from tests.integration.object_store import BUCKET, SECRET_KEY, running_store
from tests.integration.ports import LOOPBACK
from tests.integration.releases import COMMITS, code_of
from tests.integration.restores.bucket import refusal, running_bucket
from tests.integration.test_backup import config
from tests.simulation import churn

LONG = "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])"


def archiving(place, **others):
    return merged(PATIENT, {"backup": {"directory": str(place), "archive": True, **others}})


def run(*words, code=0):
    ended = in_process(*words)
    assert ended.returncode == code, ended
    return ended.stdout + ended.stderr


def document(*words):
    return json.loads(in_process(*words, "--json").stdout)


def spans(place):
    return [span for each in document("backups", place).get("histories", []) for span in each["spans"]]


def wait_until_archived(cluster, place):
    index = max(cluster.status(each)["applied_index"] for each in cluster.living())
    eventually(lambda: any(span["last_index"] >= index for span in spans(place)), what=f"entry {index}")


def keys_in(data_dir):
    with closing(open_state(StateDirectories(data_dir).path(2))) as store:
        [keys] = KeyspaceMachine(store, lookup=lookup).read([(0, [b"KEYS", b"*"])], 0, 0)
    return {key.decode() for key in keys}


def state_in(path):
    """Return the last index and all rows."""
    with closing(open_state(path)) as store:
        return point_of(store.get, "", 0).last.entry, dict(store.iterate(b"", b"\xff"))


def replayed(place, target, scratch):
    def quiet(*_):
        return nullcontext(lambda _count: None)

    # It may warn: an rclone that is killed leaves half of an object.
    reporter = SimpleNamespace(shown=quiet, counted=quiet, warn=print)
    shutil.rmtree(scratch, ignore_errors=True)
    return PointInTime(Reader(backup_path(place)), target, reporter).replay(loader(scratch, StorageConfig()))


@pytest.fixture(scope="module")
def accident(tmp_path_factory):
    """A backup, and three segments: with `a`; with `b`; with `c`, FLUSHALL and `d` in one entry."""
    home = tmp_path_factory.mktemp("accident")
    with Cluster(home, nodes=1, settings=archiving(home / "saved")).start() as cluster:
        wait_until_archived(cluster, home / "saved")
        with cluster.client(1) as client, cluster.client(1, username="ann", password="secret") as ann:
            client.execute_command("ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all")
            client.execute_command("RAFT.ONCE", "id", 1, "SET", "a", 1)
            wait_until_archived(cluster, home / "saved")
            ann.pipeline().set("b", "\x1b[2J").execute()
            wait_until_archived(cluster, home / "saved")
            ann.pipeline(transaction=False).set("c", 1).flushall().set("d", 1).execute()
        wait_until_archived(cluster, home / "saved")
        cluster.stop(1)
    return home / "saved"


@pytest.fixture
def saved(accident, tmp_path):
    return shutil.copytree(accident, tmp_path / "saved")


@pytest.fixture
def store(tmp_path):
    with running_store(tmp_path / "store") as running:
        yield running


def found(place, *conditions):
    return document("find", place, *conditions)["commands"]


def segment_with(place, key):
    index = found(place, "--key", key)[0]["index"]
    ends = {path: [int(end.split("-")[1]) for end in path.name.split("_")[:2]] for path in place.rglob("*_*")}
    return next(path for path, (after, last) in ends.items() if after < index <= last)


@pytest.mark.quick
def test_an_accident_is_found_and_undone(saved, tmp_path):
    [flush] = found(saved, "--command", "flushall")
    assert flush["user"] == "ann"
    for name, options, keys in (
        ("command", ["--before", flush["before"]], "abc"),
        ("entry", ["--before", flush["index"]], "ab"),
        ("time", ["--until", flush["time"]], "ab"),
        ("newest", [], "d"),
    ):
        assert "founds a new cluster" in run("restore", saved, "--dir", tmp_path / name, *options)
        assert keys_in(tmp_path / name) == set(keys), name


def test_the_script_of_the_manual_copies_keys_back_and_spares_later_writes(tmp_path, capsys):
    [script] = blocks_of("backup.md", "python")
    with Cluster(tmp_path / "copy", nodes=1) as copy, Cluster(tmp_path / "live", nodes=1) as live:
        with copy.start().client(1) as old, copy.client(1, db=3) as third, live.start().client(1) as new:
            old.set("lost", 1, pxat=5 * 10**12), old.set("counter", 100), third.rpush("list", "a", "b")
            new.incr("counter")
            ports = {"7500": copy.nodes[1].client_port, "7001": live.nodes[1].client_port}
            exec(replaced(script, {"10.0.0.1": LOOPBACK, **ports}), {})
            assert (new.mget("lost", "counter"), new.pexpiretime("lost")) == ([b"1", b"1"], 5 * 10**12)
        with live.client(1, db=3) as third:
            assert third.lrange("list", 0, -1) == [b"a", b"b"]
    assert capsys.readouterr().out == "db0 b'counter' exists, and was not copied\n"


def test_a_restore_warns_of_a_point_without_keys(saved, tmp_path):
    [write] = found(saved, "--key", "d", "--command", "SET")
    assert "has no keys" in run("restore", saved, "--dir", tmp_path / "flushed", "--before", write["before"])
    assert "has no keys" not in run("restore", saved, "--dir", tmp_path / "newest")


def test_commands_are_found_by_time_command_key_and_user(saved):
    def second_words(*conditions):
        return [[*each["command"].replace('"', "").split(), ""][1] for each in found(saved, *conditions)]

    assert second_words("--command", "SET") == ["id", "b", "c", "d"]
    assert second_words("--key", "[ab]") == ["id", "b", ""]
    assert second_words("--user", "ann", "--limit", 2) == ["b", "c"]
    b, c = (found(saved, "--key", key)[0]["time"] for key in "bc")
    assert second_words("--since", b, "--until", c) == ["b"]
    assert not re.search(r"\x1b|secret|[0-9a-f]{64}", run("find", saved))
    assert "No command matches" in run("find", saved, "--user", "bob", code=1)


def flip_a_bit(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize(
    "harm",
    [
        Path.unlink,
        flip_a_bit,
        lambda path: path.write_bytes(path.read_bytes()[:-5]),
        lambda path: path.write_bytes(b""),
        lambda path: shutil.copy(min(path.parent.iterdir()), path),
    ],
    ids=["missing", "a bit", "cut", "empty", "foreign"],
)
@pytest.mark.parametrize("target", ["--until", "--before", ""])
def test_a_bad_segment_names_the_nearest_point_that_works(saved, tmp_path, harm, target):
    [flush] = found(saved, "--command", "FLUSHALL")
    harm(segment_with(saved, "b"))
    options = [target, flush["time" if target == "--until" else "index"]] if target else []
    text = run("restore", saved, "--dir", tmp_path / "new", *options, code=2)
    assert not (tmp_path / "new").exists()
    nearest = re.search(r"works is (--\w+) ([\w:.-]+\w|\d)", text).groups()
    run("restore", saved, "--dir", tmp_path / "new", *nearest)
    assert keys_in(tmp_path / "new") == {"a"}


def test_the_archive_of_another_node_replaces_a_bad_segment(saved, tmp_path):
    [flush], bad = found(saved, "--command", "FLUSHALL"), segment_with(saved, "b")
    other = shutil.copytree(bad.parents[1], bad.parents[2] / "node-2")
    flip_a_bit(bad)
    flip_a_bit(max(other.rglob("*.entries"), key=lambda path: path.stat().st_size))
    run("restore", saved, "--dir", tmp_path / "new", "--before", flush["before"])
    assert keys_in(tmp_path / "new") == set("abc")


@pytest.mark.parametrize(("moment", "end"), [("2001-01-01 UTC", "from"), ("2999-01-01 UTC", "until")])
def test_a_time_that_is_not_covered_names_the_nearest_one(saved, tmp_path, moment, end):
    [span] = spans(saved)
    assert f"--until {span[end]}" in run("restore", saved, "--dir", tmp_path / "n", "--until", moment, code=2)
    run("restore", saved, "--dir", tmp_path / "n", "--until", span[end])


def test_a_restored_cluster_neither_mixes_with_nor_deletes_the_old_history(saved, tmp_path):
    [old], [flush] = document("backups", saved)["histories"], found(saved, "--command", "FLUSHALL")
    with Cluster(tmp_path, nodes=1, settings=archiving(saved, keep=1)) as cluster:
        run("restore", saved, "--config", config(cluster, 1), "--before", flush["before"])
        with cluster.start().client(1) as client:
            client.set("e", 1)
        eventually(lambda: len(spans(saved)) == 2)
        cluster.stop(1)
    first, new = document("backups", saved)["histories"]
    assert first == old
    since = ["--since", new["spans"][0]["from"]]
    assert re.search(f"history {old['history']} .* was not checked", run("verify", saved, *since))
    assert document("verify", saved, *since)["skipped_histories"] == [old["history"]]
    assert "--history" in run("restore", saved, "--dir", tmp_path / "any", code=2)
    text = run("restore", saved, "--dir", tmp_path / "any", "--before", 1, code=2)
    assert f"--history {old['history']}" in text
    for history, keys in ((old["history"], "d"), (new["history"], "abce")):
        run("restore", saved, "--dir", tmp_path / history, "--history", history[:8])
        assert keys_in(tmp_path / history) == set(keys)


def test_verify_restores_the_newest_point_of_a_sound_directory(saved):
    report = document("verify", saved)
    assert (report["valid"], report["problems"], report["histories"][0]["newest"]["keys"]) == (True, [], 1)
    assert "no point from that time on" in run("verify", saved, "--since", "2999-01-01 UTC", code=2)


@pytest.mark.parametrize("pattern", ["*.backup", "archive/*/node-2/*/*.entries"])
def test_verify_names_a_damaged_file_that_no_restore_would_read(saved, pattern):
    [own], [backup] = saved.glob("archive/*/node-1"), saved.glob("*.backup")
    shutil.copytree(own, own.with_name("node-2"))
    shutil.copy(backup, backup.with_name(backup.name.replace("node-1", "node-2")))
    flip_a_bit(bad := min(saved.glob(pattern)))
    report = document("verify", saved)
    assert [(each["kind"], each["file"]) for each in report["problems"]] == [("damaged", str(bad))]
    assert (report["valid"], report["exit_code"], report["histories"][0]["newest"]["keys"]) == (False, 2, 1)


@pytest.mark.parametrize(
    ("harm", "words"),
    [
        (lambda place: segment_with(place, "b").unlink(), "a gap from"),
        (lambda place: shutil.rmtree(place / "archive"), "lacks its archive"),
        (lambda place: min(place.glob("*.backup")).unlink(), "lacks a backup"),
    ],
)
def test_verify_tells_what_is_missing(saved, harm, words):
    harm(saved)
    assert words in run("verify", saved, code=2)


def test_verify_tells_an_unreadable_file_from_a_damaged_one(saved):
    (saved / "cold.backup").symlink_to("/proc/self/mem")  # Reading its first byte gives EIO.
    assert "1 unreadable" in run("verify", saved, code=3)


@pytest.mark.parametrize("folder", ["", r"\d+-\d+/", "decisions/"], ids=["node", "entries", "decisions"])
@pytest.mark.parametrize("has_copy", [True, False])
def test_only_another_node_replaces_a_folder_that_cannot_be_listed(saved, tmp_path, folder, has_copy):
    [own], denied = saved.glob("archive/*/node-1"), refusal(403, "AccessDenied")
    if has_copy:
        shutil.copytree(own, own.with_name("node-2"))
    with running_bucket() as bucket:
        bucket.objects = {str(f.relative_to(saved)): f.read_bytes() for f in saved.rglob("*") if f.is_file()}
        bucket.fault = lambda each: each.kind == "LIST" and re.search(f"node-1/{folder}", each.key) and denied
        text = run("restore", BUCKET, "--dir", tmp_path / "new", code=0 if has_copy else 2)
        assert "cannot be listed" in text
        assert re.search("unreadable: .*/node-1.* cannot be listed", run("verify", BUCKET, code=3))
        if has_copy:
            assert keys_in(tmp_path / "new") == {"d"}
            assert ("may be later writes" in text) == (folder != "decisions/")
            assert found(BUCKET) == found(saved)


def test_the_restore_of_one_file_names_the_later_point_beside_it(saved, tmp_path):
    [file] = saved.glob("*.backup")
    advice = re.search("`respraft (restore .*?)`", run("restore", file, "--dir", tmp_path / "old"))[1]
    run(*advice.split(), "--dir", tmp_path / "new")
    assert keys_in(tmp_path / "new") == {"d"}
    shutil.rmtree(saved / "archive")
    assert "later log entries" not in run("restore", file, "--dir", tmp_path / "only")


def test_a_point_is_exported(saved, tmp_path):
    [flush] = found(saved, "--command", "FLUSHALL")
    assert "Wrote 3 keys" in run("export", saved, tmp_path / "then.rdb", "--before", flush["before"])
    assert "Wrote 1 key " in run("export", saved, tmp_path / "now.rdb")


def test_find_can_begin_with_the_newest_command(saved):
    assert found(saved, "--newest-first", "--limit", 10**30) == found(saved)[::-1]
    assert '"d"' in run("find", saved, "--newest-first", "--command", "SET", "--limit", 1)


def test_find_tells_a_misspelt_command_from_one_without_a_match(saved):
    for name in ("FLUSHAL", "acl setusr", "SET a"):
        assert "no such command" in run("find", saved, "--command", name, code=2)
    assert "no such command" in run("find", saved, "--command", "FLUSHAL", "--command", "SET")
    assert "the log never has" in run("find", saved, "--command", "SUBSCRIBE", code=1)


def test_a_stray_segment_does_not_end_a_replay_early(saved, tmp_path):
    [flush], real = found(saved, "--command", "FLUSHALL"), segment_with(saved, "b")
    after_ms = int(real.name.split("-")[0]) - 1
    shutil.copy(real, real.with_name(f"{after_ms}-1_{after_ms}-2_{after_ms + 10**6}_0.entries"))
    run("restore", saved, "--dir", tmp_path / "time", "--until", flush["time"])
    assert keys_in(tmp_path / "time") == set("ab")
    shutil.copy(real, real.with_name(f"{after_ms}-1_{after_ms + 10**6}-2_{after_ms + 10**6}_0.entries"))
    assert "is a foreign file" in run("restore", saved, "--dir", tmp_path / "newest", code=2)


def test_find_tells_that_it_could_not_search_a_gap(saved):
    segment_with(saved, "b").unlink()
    assert "has a gap after entry" in run("find", saved, "--key", "b")
    assert "has a gap" in document("find", saved, "--newest-first")["warnings"][0]
    assert "gap" not in run("find", saved, "--until", found(saved)[0]["time"], code=1)


def without_branches(home, place):
    """Return a node of 0.6.0. Its clones write the same history, and so does it after a rollback."""
    cluster = Cluster(home, nodes=1, settings=archiving(place))
    cluster.nodes[1].code = code_of(COMMITS["0.6.0"], home)
    return cluster


def test_both_sides_of_a_disk_that_was_set_back_are_restored(tmp_path):
    place = tmp_path / "saved"
    with without_branches(tmp_path, place).start() as cluster:
        wait_until_archived(cluster, place)
        cluster.kill(1)
        old = shutil.copytree(cluster.nodes[1].data, tmp_path / "old")
        moments = []
        for key in "ab":
            with cluster.start().client(1) as client:
                _, (seconds, micros) = client.pipeline().set(key, 1).time().execute()
            moments.append(time_text(1000 * seconds + micros // 1000 + 10))
            eventually(lambda: spans(place)[-1]["until"] > moments[-1])
            cluster.kill(1)
            cluster.wipe(1)
            shutil.copytree(old, cluster.nodes[1].data)
    assert len(spans(place)) == 2
    for keys, options in (("a", ["--until", moments[0]]), ("b", [])):
        run("restore", place, "--dir", tmp_path / keys, *options)
        assert keys_in(tmp_path / keys) == set(keys)


def test_the_backup_of_a_copied_disk_does_not_hide_the_newest_point(tmp_path):
    place, copy = tmp_path / "saved", tmp_path / "copy"
    with without_branches(tmp_path, place).start() as cluster:
        wait_until_archived(cluster, place)
        cluster.kill(1)
        old = shutil.copytree(cluster.nodes[1].data, tmp_path / "old")
        with (
            cluster.start().client(1) as client,
            without_branches(copy, place) as staging,
        ):
            client.set("a", 1)
            wait_until_archived(cluster, place)
            shutil.rmtree(staging.nodes[1].data, ignore_errors=True)
            shutil.copytree(old, staging.nodes[1].data)
            before = set(place.glob("*.backup"))
            staging.start()
            eventually(lambda: set(place.glob("*.backup")) - before)
            staging.kill(1)
            for number in range(20):
                client.set("b", number)
            wait_until_archived(cluster, place)
    assert "cannot be used" in run("restore", place, "--dir", tmp_path / "new")
    assert keys_in(tmp_path / "new") == {"a", "b"}


def test_an_archive_that_was_deleted_is_written_again(tmp_path):
    place = tmp_path / "saved"
    with (
        Cluster(tmp_path, nodes=1, settings=archiving(place)).start() as cluster,
        cluster.client(1) as client,
    ):
        wait_until_archived(cluster, place)
        client.set("a", 1)
        wait_until_archived(cluster, place)
        (place / "archive").rename(tmp_path / "deleted")
        client.set("b", 1)
        wait_until_archived(cluster, place)
    run("restore", place, "--dir", tmp_path / "new")
    assert keys_in(tmp_path / "new") == {"a", "b"}


def link(name, target):
    name.with_suffix(".new").symlink_to(target)
    name.with_suffix(".new").rename(name)


def test_a_gap_is_reported_and_ended_by_a_backup(tmp_path):
    place, small = tmp_path / "saved", {"raft": {"keep_bytes": 0, "keep_bytes_max": 1 << 20}}
    (tmp_path / "mount").mkdir()
    link(place, tmp_path / "mount")
    with Cluster(tmp_path, nodes=1, settings=merged(archiving(place, keep=1), small)).start() as cluster:
        eventually(lambda: list(place.rglob("*.entries")))
        for size, count in ((10, 1), (2 << 20, 2)):  # The log keeps the first outage, but not the second one.
            link(place, config(cluster, 1))
            eventually(lambda: "cannot write its backups" in str(document("status", address(cluster, 1))))
            with cluster.client(1) as client:
                client.set(size, random.Random(0).randbytes(size))
                client.save()
            link(place, tmp_path / "mount")
            wait_until_archived(cluster, place)
            assert len(spans(place)) == count == 1 + cluster.log_text(1).count("has a gap after")
        eventually(lambda: document("status", address(cluster, 1))["restorable_age_ms"] < 10_000)
        assert "a gap" in run("backups", place)
        run("restore", place, "--dir", tmp_path / "new")
        assert keys_in(tmp_path / "new") == {"10", str(2 << 20)}


def test_an_entry_that_is_skipped_after_it_was_archived_is_not_replayed(tmp_path):
    place = tmp_path / "saved"
    with Cluster(tmp_path, nodes=1, settings=archiving(place)).start() as cluster:
        wait_until_archived(cluster, place)
        node = cluster.nodes[1]
        with cluster.client(1) as client:
            client.set("bad", 1)
        status = cluster.status(1)
        cluster.kill(1)
        shutil.copytree(node.data, tmp_path / "unflushed")
        wait_until_archived(cluster.start(), place)
        cluster.kill(1)
        shutil.rmtree(node.data / "state")
        (tmp_path / "unflushed/state").rename(node.data / "state")
        [bad] = found(place, "--key", "bad")
        run(
            "skip", "--index", bad["index"], "--term", status["term"], "--config", config(cluster, 1), "--yes"
        )
        with cluster.start().client(1) as client:
            client.set("good", 1)
        wait_until_archived(cluster, place)
    run("restore", place, "--dir", tmp_path / "new")
    assert keys_in(tmp_path / "new") == {"good"}


def lasting(client):
    """Return the values that cannot expire. The fields of a hash can."""
    return {
        key: client.dump(key)
        for key in client.scan_iter()
        if client.pttl(key) == -1 and client.type(key) != b"hash"
    }


@pytest.mark.requires_tool("rclone")
def test_seeded_points_have_the_rows_that_the_cluster_had_there(tmp_path, store):
    """With killed leaders, and a store that is away. At the end come FLUSHALL and the loss of all disks."""
    place, rng, points = f"{BUCKET}/saved", random.Random(56), []
    snapshots = StateDirectories(tmp_path / "snapshots")
    with Cluster(tmp_path, settings=archiving(place, interval_s=5, keep=100)).start() as cluster:
        wait_until_archived(cluster, place)
        for number in range(100):
            if number % 40 == 20:
                cluster.kill(cluster.leader())
            elif number % 40 == 39:
                cluster.start()
            if number in (55, 85):
                store.stop() if number == 55 else store.start()
            node_id = rng.choice(cluster.living())
            with cluster.client(node_id) as client:
                client.response_callbacks.clear()
                pipeline = client.pipeline(transaction=False)
                pipeline.execute_command("JSON.SET", f"json:{number % 7}", "$", f'{{"n": {number}}}')
                for command in [*churn.draw_bundle(rng, 0), *churn.draw_bundle(rng, 0)]:
                    pipeline.execute_command(*command)
                pipeline.execute(raise_on_error=False)
                if number == 50:
                    client.eval(LONG, 1, "long")
                    client.config_set("long-command-timeout", 200)
                    with pytest.raises(redis.ResponseError):
                        client.eval("redis.call('INCR', 'long') while true do end", 0)
            with download.opened(Server(host=LOOPBACK, port=cluster.nodes[node_id].client_port)) as snapshot:
                points.append(state_in(snapshots.path(snapshot.save(snapshots, int))))
        with cluster.client(1) as client:
            before = lasting(client)
            client.flushall()
        wait_until_archived(cluster, place)
        eventually(lambda: len(spans(place)) == 1)  # A backup may have overtaken the last segment.
        cluster.kill(*cluster.nodes)
        assert len(spans(place)) == 1, "neither a failover nor a short outage leaves a gap"
        for node_id in cluster.nodes:
            cluster.wipe(node_id)
        flush = found(place, "--command", "FLUSHALL")[-1]
        run("restore", place, "--before", flush["before"], "--config", config(cluster, 1))
        with cluster.start().client(3) as client:
            assert lasting(client) == before != {}
            assert SECRET_KEY not in cluster.log_text(3) + str(client.config_get("*"))
    for index, rows in points:
        [state] = replayed(
            store.bucket / "saved", Target(entry=index + 1, history=flush["history"]), tmp_path / "scratch"
        )
        assert state_in(state.path) == (index, rows)


@pytest.mark.requires_tool("faketime")
def test_each_cut_through_a_move_has_each_key_although_the_clocks_differ(tmp_path):
    place, keys = tmp_path / "saved", {f"key:{number}" for number in range(300)}
    with Sharded(tmp_path, nodes=1) as groups:
        for number, group in groups.groups.items():
            group.configure(1, cluster={"id": f"pods-{number}"}, **archiving(place / f"group-{number}"))
        groups[2].nodes[1].environment = clocks.clock_ahead(2)
        groups.start()
        eventually(lambda: len(spans(place)) == 2)
        groups.create("0-16383", "none")
        eventually(lambda: len(list(place.glob("group-2/*.backup"))) > 1, what="a backup with the map")
        with groups[1].client(1) as client:
            for key in keys:
                client.set(key, key)
        run("shard", "rebalance", groups.addresses()[0])
        eventually(lambda: len(found(place, "--command", "SHARD|END", "--command", "SHARD|TAKE")) > 1)
        steps = found(
            place, *[f"--command=SHARD|{each}" for each in ("FREEZE", "GIVE", "TAKE", "END", "STEP")]
        )
        eventually(lambda: all(span["until"] > steps[-1]["time"] for span in spans(place)))
    [end] = found(place, "--command", "SHARD|END")
    for moment in {each["time"] for each in steps}:
        shutil.rmtree(tmp_path / "all", ignore_errors=True)
        run("restore", place, "--dir", tmp_path / "all", "--until", moment)
        rows = [row for n in (1, 2) for row in state_in(tmp_path / f"all/group-{n}/state/2")[1].values()]
        assert all(key.encode() in b"".join(rows) for key in keys), moment
        assert "Wrote 300 keys" in run("export", place, tmp_path / "all/dump.rdb", "--until", moment)
    purged = time_text(parse_time("", end["time"]).unix_ms + 500)
    text = run("restore", place, "--dir", tmp_path / "both", "--until", purged)
    assert "when moving slots had arrived" in text
    with Sharded(tmp_path / "new", nodes=1) as new:
        for number, group in new.groups.items():
            alone = run("restore", place, "--until", purged, "--group", number, "--dir", tmp_path / "own")
            as_a_pod = ["--dir", group.nodes[1].data, "--port", group.nodes[1].client_port, "--node-sharded"]
            pod = run("restore", place, "--until", purged, *as_a_pod, "--cluster-id", f"pods-{number}")
            assert all(re.search(r"Group .*backup", each)[0] in text for each in (alone, pod))
            group.configure(1, cluster={"id": f"pods-{number}"})
        run("shard", "repair", *new.start().addresses())
        with new.client() as client:
            assert all(client.get(key) == key.encode() for key in keys)
            assert client.dbsize(target_nodes=client.PRIMARIES) == len(keys)


@pytest.mark.requires_tool("faketime")
def test_the_newest_point_of_groups_in_one_directory_has_all_writes_after_the_clocks_went_back(tmp_path):
    place, clock = tmp_path / "saved", tmp_path / "clock"
    clocks.set_clock(clock, 0)
    options = {"settings": archiving(place), "environments": {1: clocks.clock_from(clock)}}
    with Sharded(tmp_path, nodes=1, **options) as groups:
        groups.start()
        eventually(lambda: len(spans(place)) == 2)
        unsharded = set(place.glob("*.backup"))
        groups.create()
        clocks.set_clock(clock, -86_400)
        eventually(lambda: all(span["until"] < span["from"] and span["backups"][1:] for span in spans(place)))
        with groups[2].client(1) as client:
            client.set(groups.key_of(2), "the last write")
        [write] = eventually(lambda: found(place, "--command", "SET"))
        eventually(lambda: all(span["until"] > write["time"] for span in spans(place)))

    def has_the_write(name):
        return b"the last write" in b"".join(state_in(tmp_path / name / "group-2/state/2")[1].values())

    run("restore", place, "--dir", tmp_path / "newest")
    assert has_the_write("newest")

    first = document("backups", place)["histories"][0]["history"]
    for file in set(place.glob("*.backup")) - unsharded:  # Now only the log tells of group 2.
        file.unlink()
    words = ["restore", place, "--dir", tmp_path / "early", "--history", first]
    if nearest := re.search(r"works is (--until) (\S+Z)", in_process(*words).stderr):
        run(*words, *nearest.groups())
    assert has_the_write("early")


def test_verify_fails_if_no_newest_backup_has_moved_slots(tmp_path):
    place = tmp_path / "saved"

    def wait_for_backups_with(*sizes):
        def saved_sizes():
            shares = [each.backups[-1].point.share for each in histories() if each.backups]
            return {s.group: sum(last + 1 - first for first, last, _ in s.ranges) for s in shares if s}

        eventually(lambda: saved_sizes() == dict(enumerate(sizes, 1)))
        eventually(lambda: document("verify", place)["valid"])

    def histories():
        return Reader(backup_path(place)).catalog.histories.values()

    with Sharded(tmp_path, nodes=1) as groups:
        for number, group in groups.groups.items():
            group.configure(1, **archiving(place / f"group-{number}", archive=False))
        groups.start().create()
        wait_for_backups_with(8192, 8192)
        earlier = set(place.rglob("*"))
        run("shard", "move", groups.addresses()[0], "--slots", "0-9", "--to", 2)
        wait_for_backups_with(8182, 8202)
    for file in set(place.glob("group-2/*.backup")) - earlier:
        file.unlink()
    assert "slots have moved to group 2" in run("verify", place, code=2)
