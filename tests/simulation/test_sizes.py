"""Each number of the keyspace is varied by the simulator, or is a part of a format."""

import ast
import importlib
import random
from pathlib import Path
from typing import Final

from respraft import keyspace
from respraft.keyspace.settings import DEFAULTS
from tests.simulation import churn, sizes

FORMAT: Final = {
    "types.list_chunks.LENGTH_BYTES _SHORT_MAX": (
        "The width of a stored length, and the most that two bytes hold."
    ),
    "shard_map.SLOTS FIRST_GROUP NO_ORIGIN": "The protocol of Redis Cluster, and stored numbers.",
    "shard_map.VERSIONS_A_LIFE": "A step between stored versions.",
    "shard_map.BASES_MAX": "Only moves use it, and `sharded.OF_MOVES` varies it.",
    "revision_clock.PLACE_BITS LAST_PLACE EXACT_MAX LEAD_US_MAX REVISION_MAX": "The format of revisions.",
    "revision_clock.ENTRIES_KEPT": "Only the server reads these entries. test_revisions.py exceeds it.",
    "command_clock._SPREAD_US": "A part of each reply to TIME.",
    "flusher.AWAITED_READ_BYTES_MAX": "It makes the choice of RANGE_ROWS_MIN, and only for a real worker.",
    "once_replies._BY_SLOT": "A stored number.",
    "removals.ARRIVALS": "It goes into stored hashes.",
    "rows.record.PIECES": "A stored number.",
    "slots._MASK": "The protocol of Redis Cluster.",
    "rows.rank_index.COUNT_MAX": "The most that the byte of a count holds.",
    "types.member_rows.HEAD_BYTES": "The length of a stored head.",
    "once_replies._SEQUENCE_BYTES": "The width of a stored sequence number.",
    "types.hash_expiry.HEAD_BYTES": "The length of a stored head.",
    "first_release._HASHED": "A bit of a stored number.",
    "types.hashes._HASHTABLE _LISTPACKEX _ORDERED": "Stored flags.",
    "types.hashes._TELLING_FIELDS": "It decides how a hash of an earlier feature level is read.",
    "types.insertion_order._DIGEST_BYTES": "The width of a stored digest.",
    "types.list_chunks._NINE": "Properties of 64-bit integers and their digits.",
    "rows.cursors._BUCKET_PLACES _HALF _UPPER": "The format of a cursor.",
    "types.lists._HEAD_BYTES": "The length of a stored head.",
    "types.lists._UNWEIGHED": "A marker, not a size.",
    "types.hashes._EXPIRY_BYTES _TIMES_END": "Widths and offsets of stored times.",
    "types.intset.INTEGER_BYTES _LOWEST _DIGITS_MAX _ZERO _NINE _MINUS": "64-bit integers and their text.",
    "rows.ordered_map.FORGOTTEN": "A marker, not a size.",
    "rows.budget.NO_STEPS_MAX": "A marker, not a size.",
    "types.intset.ABSENT": "A marker, not a size.",
    "types.packed_pairs.PAIR_BYTES _LENGTH_MAX": (
        "The width of two stored lengths, and the most that one holds."
    ),
    "types.packed_pairs.ABSENT": "A marker, not a size.",
    "rows.record.DATABASES EXECUTED_REQUESTS SCRIPTS LIBRARIES USERS SHORTAGES CONNECTIONS DELETIONS": (
        "Database numbers in store keys."
    ),
    "rows.record.STRING HASH LIST SET SORTED_SET STREAM JSON": "Stored types.",
    "rows.record.HAS_TTL HAS_REFERENCE PARTS_EXPIRE IMPORTED EXPIRES _TYPE": "Bits of a record's first byte.",
    "database._SPECIAL": "Bits of a record's first byte.",
    "rows.record.NO_EXPIRE_TIME NEVER": "Markers in a stored time.",
    "imports.LEASE_MS": "A documented time, not a size.",
    "unix_time._LATEST": "The latest time that a client can send.",
    "rows.record.VALUE_AT _REFERENCE_BYTES _EXPIRY_END": "Widths and offsets in a record.",
    "rows.record.PLACES PLACE_BYTES": "The width of the hash in front of a store key.",
    "types.packed_scores.SCORE_BYTES ENTRY_BYTES _HEAD_BYTES _MEMBER_BYTES_MAX": (
        "Widths in a packed sorted set."
    ),
    "types.packed_scores.ABSENT": "A marker, not a size.",
    "script_cache._LOADED_ROWS": "The number of a collection in store keys.",
    "indexes._CATALOG": "The number of a collection in store keys.",
    "types.sets._INTSET _HASHTABLE _LISTPACK": "Stored flags.",
    "types.stream_groups.NOBODY NEVER_ACTIVE _HAS_ACTIVE": "Markers, not sizes.",
    "types.stream_producers.DEFAULT_DURATION_S DEFAULT_SIZE_MAX": "Defaults of Redis, which XCFGSET changes.",
    "types.stream_producers.SWEPT_MAX": "It decides only how soon rows go that no command sees.",
    "types.stream_groups.NUMBER_MAX": "The most that a stored number holds.",
    "types.stream_groups._ID_BYTES": "The width of an entry's id.",
    "types.stream_nodes.ID_BYTES _SHARED_LONG _SHARED_SHORT _NAMES_AT": (
        "Widths and offsets in a stream node."
    ),
    "types.stream_nodes._DELETED _OTHER_NAMES _ID_LENGTH _LONG": "Bits and markers in a stream node.",
    "types.stream_nodes._NINE": "The code of a digit.",
    "types.stream_nodes._LISTPACK_BYTES _SMALL_INTEGER_BYTES": "Sizes in the listpack format of Redis.",
    "types.streams._ADDED_MAX _HEAD_BYTES": "The widths of a stored counter and of the head.",
    "types.streams.UNKNOWN_COUNT": "A marker, not a size.",
}
"""Numbers that cannot vary, each with the reason."""

OF_THE_CONVERSION: Final = sizes.names_in(
    "keyspace.first_release.WRITE_BYTES WRITES_PER_FLUSH ENTRIES_AT_ONCE"
)
"""No simulated node has rows of the first release (`tests/unit/keyspace/test_first_release.py` has them)."""

OF_THE_SHARDS: Final = sizes.names_in("keyspace.rows.row_cache.UNSPLIT_ROWS_MAX SHARDS SHARD_SHARE")
"""The shard of a key differs between processes, so a seed would not repeat its evictions.
`tests/unit/keyspace/rows/test_row_cache.py` has shards."""

OF_THE_SERVER: Final = ("keyspace.flusher.NEARLY_FULL",)
"""It decides only when a server flushes. Simulated nodes flush at any time."""

TABLES: Final = {
    **sizes.BY_SEED,
    **sizes.WITHOUT_ACCOUNTS,
    **sizes.OF_PIECES,
    **sizes.OF_INDEXES,
    **sizes.OF_DELETIONS,
    **sizes.OF_PROXIES,
    **sizes.OF_RECORDS,
    **sizes.BY_NODE,
}
VARIED: Final = [name for line in TABLES for name in sizes.names_in(line)]
PACKAGE: Final = Path(keyspace.__file__).parent
SOURCES: Final = {
    ".".join(path.relative_to(PACKAGE).with_suffix("").parts): ast.parse(path.read_text(encoding="utf-8"))
    for path in PACKAGE.rglob("[a-z]*.py")
}


def _numbers() -> set[str]:
    """Return the names of all numbers that the modules of the keyspace define."""
    found = set()
    for stem, tree in SOURCES.items():
        variables = vars(importlib.import_module(f"respraft.keyspace.{stem}"))
        for statement in tree.body:
            if isinstance(statement, ast.Assign | ast.AnnAssign):
                names = [each for each in ast.walk(statement) if isinstance(each, ast.Name)]
                stored = [each.id for each in names if isinstance(each.ctx, ast.Store)]
                found |= {
                    f"keyspace.{stem}.{name}" for name in stored if type(variables.get(name)) in (int, float)
                }
    return found


def test_each_number_is_varied_or_a_part_of_a_format() -> None:
    fixed = [f"keyspace.{name}" for line in FORMAT for name in sizes.names_in(line)]
    known = [
        *fixed,
        *OF_THE_CONVERSION,
        *OF_THE_SHARDS,
        *OF_THE_SERVER,
        *sizes.ARGUMENTS,
        *(name for name in VARIED if name.startswith("keyspace.")),
    ]
    known.remove("keyspace.removals._FORMAT")  # A text that follows from a number.
    assert sorted(_numbers() - {*known}) == [], "add it to a table of sizes.py, or with a reason to FORMAT"
    assert sorted(known) == sorted(_numbers()), "a table names a number twice, or one that is gone"


def test_each_varied_number_gets_several_values() -> None:
    drawn = [sizes.Sizes(TABLES, random.Random(seed)).values for seed in range(30)]
    assert [name for name in VARIED if len({values[name] for values in drawn}) < 2] == []


def test_no_varied_number_is_copied_where_the_simulator_cannot_reach_it() -> None:
    """A default argument or a derived constant gets its value at the import."""
    copied = set()
    for stem, tree in SOURCES.items():
        varied = {
            name
            for full in VARIED
            for variables, name in sizes.places_of(full)
            if variables["__name__"] == f"respraft.keyspace.{stem}"
        }
        constants = [each for each in tree.body if isinstance(each, ast.Assign | ast.AnnAssign)]
        for part in (*constants, *(each for each in ast.walk(tree) if isinstance(each, ast.arguments))):
            names = [each for each in ast.walk(part) if isinstance(each, ast.Name)]
            copied |= {
                f"{stem}.{each.id}" for each in names if each.id in varied and isinstance(each.ctx, ast.Load)
            }
    # `sizes.of_a_run` replaces the defaults, and the constant that follows from SLOTS.
    assert copied == {
        "once_replies.GENERATION_BYTES_MAX",
        "script_cache.GENERATION_BYTES_MAX",
        "script_cache.LOADED_BYTES_MAX",
        "removals.SLOTS",
    }


def test_a_run_sets_each_copy_of_a_number_and_restores_it() -> None:
    places = sizes.places_of("keyspace.rows.record.INLINE_BYTES_MAX")
    assert {"respraft.keyspace.system_tables", "respraft.engine.context"} <= {
        each["__name__"] for each, _ in places
    }
    with sizes.of_a_run(sizes.Sizes(sizes.BY_SEED)):
        assert {variables[name] for variables, name in places} == {5}
    assert {variables[name] for variables, name in places} == {4096}


def test_clients_change_each_setting_that_decides_an_encoding() -> None:
    left_out = DEFAULTS.keys() - {name.decode() for name in churn.THRESHOLDS}
    assert left_out == {
        "event-lease",
        "list-compress-depth",
        "long-command-timeout",
        "quarantine-time",
        "notify-keyspace-events",
        "set-max-listpack-entries",
        "set-max-listpack-value",
        "watch-history-max-revisions",
    }
