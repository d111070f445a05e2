"""Each note in a data directory keeps its bytes, its mode, and its meaning when it is missing or damaged."""

import os
import re
import stat
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest

from respraft.storage.files import TABLE
from respraft.storage.interface import StartRefused
from respraft.storage.notes import Note
from tests.project.test_structure import MODULES, module_of

NOTES: Final[dict[str, Note[Any]]] = {
    value.name: value
    for path in MODULES
    if b"storage.notes import" in path.read_bytes()
    for value in vars(import_module(module_of(path))).values()
    if isinstance(value, Note)
}

STAMP: Final = b'{"size":1,"modified_ns":2,"tail":"YQ==","home_ns":3}'

SAMPLES: Final = {
    "announced.json": b'{"peer":"a:1","client":"a:2"}',
    "deaths.json": b'[{"unix_ms":1,"entry":2,"term":3,"is_crash":true}]',
    "exported.json": b'{"file":%b,"newest":11}' % STAMP,
    "found.json": b"[%b]" % STAMP,
    "instance.json": b'{"dump":"dump.rdb","aof":"a/b.aof","address":"a:2"}',
    "learner.json": b'{"origin":7}',
    "lag.json": b'{"4":1700000000000}',
    "loaded.json": b'{"dump.rdb":[1,2]}',
    "logins.json": b'{"incarnation":1,"password":"ab","lines":{"YQ==":"cd"}}',
    "new-cluster.json": b'[{"id":2,"peer":"a:1","client":"a:2"}]',
    "peers.json": b'{"allows_clear":true,"users":{"2":1000,"3":null},"with_password":[2]}',
    "rejoin.json": b'{\n  "replaces": 3,\n  "peer": "a:1",\n  "client": "a:2",\n  "contacts": [],\n'
    b'  "set_aside": ""\n}\n',
    "reset-user.json": b'{"user":"YQ==","password_hash":""}',
    "rolled-back": b'{"leader":1,"term":2,"index":3}',
    "suspects.json": b'[{"index":1,"term":2,"may_have_shown":true,"has_hung":false,"promise":null}]',
    "unwritten.json": b"[[0,0,0],[5,1,1700000000000]]",
    "users.json": b'{"incarnation":1,"names":["YQ=="],"digest":"ab","has_file":true,"has_acl_file":false,'
    b'"keeps_stored":false,"awaits_start":false}',
    "witness.json": b'{"trunk":"a","history":"b","branchings":1}',
    "written.json": b"[%b]" % STAMP,
    "yielded.json": b'{\n  "reason": "r",\n  "listed_as": 2,\n  "peer": "a:1",\n  "contacts": [],\n'
    b'  "rejoins": false,\n  "announced": ""\n}\n',
}

REFUSE_START: Final = {"learner.json", "rejoin.json", "rolled-back", "suspects.json", "yielded.json"}
LEAVE_DAMAGE_TO_CALLER: Final = {"new-cluster.json", "reset-user.json", "witness.json"}
MAY_BE_UNREADABLE: Final = {
    "deaths.json",
    "exported.json",
    "found.json",
    "instance.json",
    "lag.json",
    "unwritten.json",
    "written.json",
}

every_note = pytest.mark.parametrize("name", sorted(NOTES))


def test_each_note_has_a_sample_and_a_row_in_the_table() -> None:
    assert NOTES.keys() == SAMPLES.keys()
    assert NOTES.keys() - TABLE.keys() == {"found.json", "written.json"}, "only these lie in saving/"
    assert {name for name in TABLE if name.endswith(".json")} <= NOTES.keys()


@every_note
def test_a_note_is_written_as_it_was_read(name: str, tmp_path: Path) -> None:
    note, path = NOTES[name], tmp_path / name
    path.write_bytes(SAMPLES[name])
    content, usual_mode = note.read(tmp_path), stat.S_IMODE(path.stat().st_mode)
    note.remove(tmp_path)
    assert note.read(tmp_path) is None

    note.write(tmp_path, content)
    assert list(tmp_path.iterdir()) == [path]
    assert path.read_bytes() == SAMPLES[name]
    assert stat.S_IMODE(path.stat().st_mode) == (usual_mode if name == "rejoin.json" else 0o600)


@every_note
@pytest.mark.parametrize("damage", [b"", b"7", b'{"\xff'])
def test_a_damaged_note_is_refused_or_counts_as_missing(name: str, damage: bytes, tmp_path: Path) -> None:
    (tmp_path / name).write_bytes(damage)
    if name in REFUSE_START:
        with pytest.raises(StartRefused, match=re.escape(f"{tmp_path / name} is damaged")):
            NOTES[name].read(tmp_path)
    elif name in LEAVE_DAMAGE_TO_CALLER:
        with pytest.raises(msgspec.DecodeError):
            NOTES[name].read(tmp_path)
    else:
        assert NOTES[name].read(tmp_path) is None


@every_note
def test_an_unreadable_note_is_an_error_unless_it_is_dispensable(name: str, tmp_path: Path) -> None:
    (tmp_path / name).mkdir()
    if name in MAY_BE_UNREADABLE:
        assert NOTES[name].read(tmp_path) is None
    else:
        with pytest.raises(IsADirectoryError):
            NOTES[name].read(tmp_path)


def test_a_write_and_a_removal_are_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    note, path = Note("note", int), tmp_path / "note"
    synced: list[tuple[int, bool]] = []
    monkeypatch.setattr(os, "fsync", lambda file: synced.append((os.fstat(file).st_ino, path.exists())))
    note.write(tmp_path, 1)
    file, directory = path.stat().st_ino, tmp_path.stat().st_ino
    note.remove(tmp_path)
    assert synced == [(file, False), (directory, True), (directory, False)]
