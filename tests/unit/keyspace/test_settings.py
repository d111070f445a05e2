"""The replicated settings: they are kept with the state, and a failed command leaves them as they were."""

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import Tally, undo
from respraft.keyspace.settings import DEFAULTS, Settings
from respraft.storage.state_memory import MemoryStateStore


def test_a_state_keeps_what_was_changed() -> None:
    store = MemoryStateStore()
    keyspace = Keyspace(store)
    keyspace.flusher.begin()
    keyspace.databases[0].settings.change("list-max-listpack-size", -5)
    keyspace.databases[1].settings.change("set-max-intset-entries", 3)
    keyspace.flusher.commit({})
    keyspace.flusher.begin_flush()()
    assert Keyspace(store).settings.values() == DEFAULTS | {
        "list-max-listpack-size": -5,
        "set-max-intset-entries": 3,
    }


def test_a_digest_covers_the_settings() -> None:
    keyspace = Keyspace(MemoryStateStore())
    before = keyspace.flusher.digest()
    keyspace.settings.change("set-max-intset-entries", 3)
    changed = keyspace.flusher.digest()
    keyspace.settings.change("set-max-intset-entries", 512)
    assert changed != before == keyspace.flusher.digest()


def test_undo_takes_changes_back() -> None:
    keyspace = Keyspace(MemoryStateStore())
    settings = keyspace.settings
    settings.change("set-max-intset-entries", 3)
    keyspace.journal.clear()
    settings.change("set-max-intset-entries", 4)
    settings.change("set-max-intset-entries", 5)
    settings.change("hll-sparse-max-bytes", 6)
    undo(keyspace.journal)
    assert settings.values() == DEFAULTS | {"set-max-intset-entries": 3}


def test_what_has_its_default_is_not_stored() -> None:
    assert Settings(b"", [], Tally()).encode() == b""


def test_a_setting_that_cannot_be_loaded_has_its_default_until_it_is_set() -> None:
    stored = b"hll-sparse-max-bytes 1 2\nset-max-intset-entries 3\n\xff 4\n"
    settings = Settings(stored, [], Tally())
    assert settings.values() == DEFAULTS | {"set-max-intset-entries": 3}
    assert settings.unreadable == ["hll-sparse-max-bytes", "\xff"]
    settings.change("hll-sparse-max-bytes", 5)
    assert settings.unreadable == ["\xff"]
