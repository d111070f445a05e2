"""`respraft repair --rejoin`: which data it moves aside, and when it refuses."""

import shutil
from pathlib import Path

import pytest

from respraft.cli import main
from respraft.cli.node.repair import RepairRefused, rejoin
from respraft.config import Config
from respraft.config.loader import parse
from respraft.exit_codes import EXIT_WRONG
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import HardState, SnapshotPoint
from respraft.replica.applier import META_CONFIGURATION
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.interface import DirectoryInUse, LogDamaged, StartRefused, StorageFailed
from respraft.storage.log import open_log
from respraft.storage.log_options import log_options
from respraft.storage.rejoin import REJOIN_NOTE, Rejoin, check_rejoin, set_aside
from respraft.storage.rocksdb import is_damaged, open_database
from respraft.storage.state import RocksStateStore
from respraft.testing import entries

MEMBERS = """
members = [
    { id = 1, peer = "127.0.0.1:8101", client = "127.0.0.1:8001" },
    { id = 2, peer = "127.0.0.1:8102", client = "127.0.0.1:8002" },
    { id = 3, peer = "127.0.0.1:8103", client = "127.0.0.1:8003" },
]
"""


def config_of(path: Path, *, members: str = MEMBERS, node_id: int = 3) -> Config:
    return parse(config_text(path, members=members, node_id=node_id))


def config_text(path: Path, *, members: str = MEMBERS, node_id: int = 3) -> str:
    return f"""
[node]
id = {node_id}
data_dir = "{path}"
[cluster]
id = "demo"
{members}
[client]
listen = "127.0.0.1:8003"
[peer]
listen = "127.0.0.1:8103"
[http]
listen = "127.0.0.1:8203"
"""


def filled(path: Path, *, node_id: int = 3) -> Path:
    """Create an intact data directory."""
    log = open_log(path, node_id, "demo")
    log.append(HardState(1, 1, 3), entries(1, 9))
    log.close()
    members = tuple(
        Member(each, f"127.0.0.1:810{each}", f"127.0.0.1:800{each}", each, voter=True) for each in (1, 3, 4)
    )
    store = RocksStateStore(path / "state" / "1", write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    store.write({META_PREFIX + META_CONFIGURATION: Configuration(members).encode(), b"x": b"y" * 1000})
    store.close()
    return path


def damaged(path: Path) -> Path:
    """Create a data directory with a damaged log."""
    for log in (filled(path) / "raft").glob("*.sst"):
        content = bytearray(log.read_bytes())
        content[20] ^= 1
        log.write_bytes(content)
    with pytest.raises(LogDamaged, match="respraft repair --rejoin --config FILE"):
        open_log(path, 3, "demo")
    return path


def start_with(path: Path, note: Rejoin) -> None:
    """Check the directory as a server does at its start."""
    log = open_log(path, 3, "demo")
    try:
        check_rejoin(path, note, log.identity())
    finally:
        log.close()


def assert_prepared(path: Path) -> Rejoin:
    note = REJOIN_NOTE.read(path)
    assert note is not None
    log = open_log(path, 3, "demo")
    identity = log.identity()
    assert (identity.node_id, identity.replaces, log.last_index()) == (0, 3, 0)
    check_rejoin(path, note, identity)
    log.close()
    return note


def test_a_damaged_log_is_moved_aside(tmp_path: Path) -> None:
    path = damaged(tmp_path / "data")
    (path / "respraft.toml").write_text("# not created by the node")
    before = {file.name for file in (path / "raft").iterdir()}
    words = rejoin(config_of(path))
    note = assert_prepared(path)
    aside = Path(note.set_aside)
    assert aside.parent == path and aside.name.startswith("set-aside-2")
    assert {file.name for file in (aside / "raft").iterdir()} == before
    assert sorted(each.name for each in aside.iterdir()) == ["log.mark", "raft", "state"]
    assert (path / "respraft.toml").exists()
    assert not (path / "state").exists()
    assert str(aside) in words and "127.0.0.1:8001 or 127.0.0.1:8002" in words


def test_the_node_knows_which_members_it_can_ask(tmp_path: Path) -> None:
    """First those of the command line, then of the configuration, then of the old state. Never itself."""
    path = damaged(tmp_path / "data")
    rejoin(config_of(path), contacts=["10.0.0.9:1"])
    note = assert_prepared(path)
    assert (note.peer, note.client) == ("127.0.0.1:8103", "127.0.0.1:8003")
    assert note.contacts == ["10.0.0.9:1", "127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8004"]


def test_the_addresses_of_a_node_that_is_not_in_the_configuration(tmp_path: Path) -> None:
    """They come from the old state, or else from the addresses on which it listens."""
    path = damaged(tmp_path / "data")
    text = config_text(path, members="").replace("8003", "9003").replace("8103", "9103")
    rejoin(parse(text))
    note = assert_prepared(path)
    assert (note.peer, note.client) == ("127.0.0.1:8103", "127.0.0.1:8003")
    assert note.contacts == ["127.0.0.1:8001", "127.0.0.1:8004"]
    shutil.rmtree(path)
    rejoin(parse(text), contacts=["127.0.0.1:8001"])
    assert assert_prepared(path).peer == "127.0.0.1:9103"


def test_a_lost_disk_is_prepared_if_another_member_is_known(tmp_path: Path) -> None:
    path = tmp_path / "data"
    rejoin(config_of(path))
    assert assert_prepared(path).set_aside == ""
    with pytest.raises(RepairRefused, match="--contact HOST:PORT"):
        rejoin(config_of(tmp_path / "other", members=""))
    rejoin(config_of(tmp_path / "other", members=""), contacts=["10.0.0.9:1"])


@pytest.mark.parametrize("place", ["raft", "state/1"])
def test_damage_where_only_deleted_rows_are(tmp_path: Path, place: str) -> None:
    """The node starts, and stops when RocksDB compacts its files."""
    path = filled(tmp_path / "data")
    database = open_database(path / place, log_options())
    for number in range(1000):
        database[b"unused%d" % number] = b"x" * 100
    database.flush()
    database.delete_range(b"unused", b"unused~")
    database.close()
    [largest] = sorted((path / place).glob("*.sst"), key=lambda file: file.stat().st_size)[-1:]
    content = bytearray(largest.read_bytes())
    content[50_000] ^= 1
    largest.write_bytes(content)
    open_log(path, 3, "demo").close()
    rejoin(config_of(path))
    assert_prepared(path)


def test_a_database_that_cannot_be_checked_is_not_taken_for_damaged(tmp_path: Path) -> None:
    """Otherwise a full disk would let repair set aside intact data."""
    with pytest.raises(StorageFailed, match="cannot check the database"):
        is_damaged(tmp_path / "missing", log_options())


def test_a_node_that_was_started_with_a_new_disk(tmp_path: Path) -> None:
    """Its directory has no entries. The other nodes refuse it, and say that a repair is needed."""
    path = tmp_path / "data"
    open_log(path, 3, "demo").close()
    rejoin(config_of(path))
    assert_prepared(path)


def test_intact_data_is_replaced_only_if_the_operator_insists(tmp_path: Path) -> None:
    path = filled(tmp_path / "data")
    with pytest.raises(RepairRefused, match=r"is intact.* --even-if-whole"):
        rejoin(config_of(path))
    log = open_log(path, 3, "demo")
    assert log.last_index() == 9
    log.close()
    rejoin(config_of(path), insist=True)
    assert_prepared(path)


def test_a_damaged_state_can_be_replaced(tmp_path: Path) -> None:
    path = filled(tmp_path / "data")
    (table,) = (path / "state" / "1").glob("*.sst")
    content = bytearray(table.read_bytes())
    content[10] ^= 1
    table.write_bytes(content)
    rejoin(config_of(path))
    assert_prepared(path)


def test_a_missing_state_matters_if_the_log_is_incomplete(tmp_path: Path) -> None:
    path = filled(tmp_path / "data")
    shutil.rmtree(path / "state")
    with pytest.raises(RepairRefused, match="is intact"):
        rejoin(config_of(path))  # The log contains all of it.
    log = open_log(path, 3, "demo")
    log.install(HardState(1, 1, 20), SnapshotPoint(20, 1, 5), 2)
    log.close()
    rejoin(config_of(path))
    assert_prepared(path)


def test_a_second_repair_changes_nothing(tmp_path: Path) -> None:
    path = damaged(tmp_path / "data")
    rejoin(config_of(path))
    note = assert_prepared(path)
    rejoin(config_of(path))
    assert assert_prepared(path) == note
    assert len(list(path.glob("set-aside-*"))) == 1


def test_another_repair_finishes_an_interrupted_one(tmp_path: Path) -> None:
    path = damaged(tmp_path / "data")
    REJOIN_NOTE.write(path, Rejoin(3, "127.0.0.1:8103", "127.0.0.1:8003", ["127.0.0.1:8001"], ""))
    shutil.move(path / "state", tmp_path / "moved")
    rejoin(config_of(path))
    assert_prepared(path)

    path = filled(tmp_path / "second")
    REJOIN_NOTE.write(path, Rejoin(3, "127.0.0.1:8103", "127.0.0.1:8003", ["127.0.0.1:8001"], ""))
    note = REJOIN_NOTE.read(path)
    assert note is not None
    log = open_log(path, 3, "demo")
    with pytest.raises(StartRefused, match="was interrupted .* Run it again"):
        check_rejoin(path, note, log.identity())
    log.close()
    set_aside(path)
    rejoin(config_of(path))
    assert_prepared(path)


@pytest.mark.parametrize("moves", range(4))
def test_a_repair_is_interrupted_between_two_moves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moves: int
) -> None:
    """The node does not start with the rest of its data, and another repair finishes."""
    path = damaged(tmp_path / "data")
    rename, left = Path.rename, [moves]

    def rename_some(source: Path, target: Path) -> Path:
        if not source.name.startswith("rejoin"):
            if not left[0]:
                raise OSError(5, "Input/output error")
            left[0] -= 1
        return rename(source, target)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", rename_some)
        with pytest.raises((OSError, StorageFailed), match="Input/output error"):
            rejoin(config_of(path))
    note = REJOIN_NOTE.read(path)
    assert note is not None
    with pytest.raises(StartRefused):
        start_with(path, note)
    rejoin(config_of(path))
    assert_prepared(path)
    aside = {each.name for target in path.glob("set-aside-*") for each in target.iterdir()}
    assert aside >= {"log.mark", "raft", "state"}, "nothing was lost"


def test_the_directory_of_a_running_node_or_another_node_is_refused(tmp_path: Path) -> None:
    path = filled(tmp_path / "data")
    log = open_log(path, 3, "demo")
    with pytest.raises(DirectoryInUse):
        rejoin(config_of(path))
    log.close()
    with pytest.raises(RepairRefused, match="belongs to node 3"):
        rejoin(config_of(path, node_id=2))
    assert REJOIN_NOTE.read(path) is None


def test_the_command_refuses_intact_data_unless_the_operator_insists(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = filled(tmp_path / "data")
    file = tmp_path / "respraft.toml"
    file.write_text(config_text(path))
    assert main.main(["repair", "--rejoin", "--config", str(file)]) == EXIT_WRONG
    assert "is intact" in capsys.readouterr().err
    assert main.main(["repair", "--rejoin", "--config", str(file), "--even-if-whole"]) == 1
    assert "add --yes" in capsys.readouterr().err
    assert main.main(["repair", "--rejoin", "--config", str(file)]) == EXIT_WRONG, "it is still intact"
    assert main.main(["repair", "--rejoin", "--config", str(file), "--even-if-whole", "--yes"]) == 0
    assert "ready to come back" in capsys.readouterr().out
    assert main.main(["repair", "--rejoin", "--config", str(file), "--contact", "nonsense"]) == 2


def test_a_damaged_rejoin_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "rejoin.json").write_text("{}")
    with pytest.raises(StartRefused, match=r"rejoin\.json"):
        REJOIN_NOTE.read(tmp_path)
