"""What each feature level changes in the result of a log entry. Other code asks for a switch, not a level.

All nodes must get the same result from a log entry, whichever release they run, and so must a node that
replays the entry later. So each change of a reply, a charge or a stored row has a switch here, which is on
from the feature level of the release that brings it. `replica/feature_level.py` raises the level of a
cluster. These switches are permanent, because stored entries of every release must replay. That includes
reads, whose replies a script can store. Switches between running nodes expire: see `peer_compat.py`.

    level   release
    0       the entries of commit e3e9476, which has no levels
    1       0.1.0. A new cluster begins here
    2       0.2.0
    3       0.3.0
    4       0.4.0
    5       0.5.0
    6       0.6.0
    7       0.7.0
    8       0.8.0
    9       0.9.0

The rows of e3e9476 need a conversion, not a switch: see `keyspace/first_release.py`.
"""

from typing import Final

FEATURE_LEVEL: Final = 9
"""The highest level that this release supports. A release with a new switch, command, peer message or row
format needs a level that no earlier release has."""

LIVE_LEVEL_MIN: Final = 8
"""The level of the release before this one. Peers, groups and proxies must support it, and a node serves no
client below it. Older data opens after a stop of all nodes (`replica/feature_level.py`)."""

OLDEST_LIVE_RELEASE: Final = "0.8.0"
"""The release of `LIVE_LEVEL_MIN`."""

TOO_OLD: Final = (
    f"a release before {OLDEST_LIVE_RELEASE}, which cannot run beside this one. Stop all nodes and proxies, "
    f"and start them with the new release, or upgrade to {OLDEST_LIVE_RELEASE} first"
)
"""Follows "... runs" in the refusal of a peer, a group or a proxy."""

HOW_TO_RAISE: Final = (
    "Once all nodes run the new release, confirm the upgrade with `respraft member confirm-upgrade`"
)
"""Advice for what the level does not allow yet. Not for the replies of log entries, which must not change."""


class Compat:
    """The switches of one feature level. Get one from `at_level`. Those of a released level never change."""

    def __init__(self, level: int) -> None:
        self.level: Final = level

        self.replays_first_release: Final = level == 0
        """Entries run the string commands of e3e9476 (`commands/first_release.py`)."""

        # Level 2.

        self.charges_weights: Final = level >= 2
        """The weights of `costs.py` and of each `Definition` count as work."""
        self.large_transactions: Final = level >= 2
        """A transaction has a higher limit for work than a single command."""
        self.scripts_share_work: Final = level >= 2
        """Each call raises a script's limit for instructions, and the work of its commands counts there."""
        self.retries_late_out_of_memory: Final = level >= 2
        """A script whose memory ends while its error is described runs again, with the full limit."""
        self.redis_edge_replies: Final = level >= 2
        """Replies as in Redis to a repeated option of GEOSEARCH and, in scripts, to SORT of a set, to a
        forbidden command and to a big number."""
        self.batches_keep_subcommands: Final = level >= 2
        """Each command of a uniform entry runs its own subcommand, not that of the first."""
        self.acl_category_overrides: Final = level >= 2
        """An ACL rule for a category overrides earlier rules for single commands."""
        self.acl_checks_reads_in_multi: Final = level >= 2
        """All reads of a transaction are checked against the ACL when it is applied."""

        # Level 3: what Redis and Valkey have added or changed since Redis 7.0.

        self.redis_7_4: Final = level >= 3
        """The version, replies, errors and number formats are those of Redis 7.4, not of 7.0."""
        self.redis_version: Final = "7.4.7" if level >= 3 else "7.0.15"
        """What HELLO, INFO and scripts report. Clients decide by it which features they use."""
        self.listpacks: Final = level >= 3
        """Values have the encodings of Redis 7.4, and a listpack has the order that it has there."""
        self.short_cursors: Final = level >= 3
        """Cursors of scans fit a signed 32-bit integer (`keyspace/rows/cursors.py`)."""
        self.stream_options: Final = level >= 3
        """XADD, XTRIM and XREADGROUP have the options of Redis 8.8, and a delivery count stops at 2^63-1."""
        self.newer_payloads: Final = level >= 3
        """RESTORE and FUNCTION RESTORE take the payloads of servers after Redis 7.0, and DUMP keeps the TTLs
        of hash fields."""
        self.set_conditions: Final = level >= 3
        """SET has IFEQ, IFNE, IFDEQ and IFDNE."""
        self.options_follow_fields: Final = level >= 3
        """HGETEX, HSETEX, HEXPIRE and its variants take options behind their fields, too."""
        self.scans_names_only: Final = level >= 3
        """HSCAN has NOVALUES, and ZSCAN has NOSCORES."""
        self.more_bit_operators: Final = level >= 3
        """BITOP has DIFF, DIFF1, ANDOR and ONE."""
        self.aggregates_count: Final = level >= 3
        """Unions and intersections of sorted sets have AGGREGATE COUNT."""
        self.scripts_have_server: Final = level >= 3
        """In scripts and functions, `server` is another name of `redis`."""
        self.scripts_call_info: Final = level >= 3
        """Scripts can call INFO server (`engine/scripts/commands.py`)."""

        # Level 3: the rest.

        self.charges_rows: Final = level >= 3
        """Writes pay for the bytes of their rows and replies, and a scan for keys pays for expired ones only
        if there are some."""
        self.no_negative_charges: Final = level >= 3
        """Reading a part beyond the end of a string gives no bytes back to the budget."""
        self.trims_unread: Final = level >= 3
        """LTRIM and XTRIM drop whole chunks and nodes unread. A long stream has spans for that."""
        self.scans_in_bulk: Final = level >= 3
        """KEYS and SCAN match a key before they read its record, and RANDOMKEY passes over expired keys
        without looking at each."""
        self.changes_in_bulk: Final = level >= 3
        """RESTORE, and a command that removes many members, change the rank index once."""
        self.charges_searched_chunks: Final = level >= 3
        """LPOS, LINSERT and LREM pay for the chunks that they search, not for the length of the list."""
        self.exact_revisions: Final = level >= 3
        """SWAPDB, APPEND of nothing and an expired hash field change a key's revision at once. Deletions are
        recorded for WATCH (`keyspace/removals.py`)."""
        self.acl_normal_form: Final = level >= 3
        """Only ACL rules in their normal form are stored and loaded. A first argument may have any byte, and
        a rule holds for both spellings of a RAFT command."""
        self.acl_checks_all_script_calls: Final = level >= 3
        """ACL rules hold for SELECT and TIME in scripts, and `redis.acl_check_cmd` knows local commands."""
        self.refuses_wrapped_as: Final = level >= 3
        """`AS` inside RAFT.IF or RAFT.ONCE is an unknown command, not an internal error."""
        self.seeds_each_script: Final = level >= 3
        """Each script of a transaction has its own random numbers."""
        self.charges_script_overhead: Final = level >= 3
        """Scripts pay for errors, long names and patterns, sorting with metatables, a new Lua state, and
        loading a library."""
        self.orders_object_keys: Final = level >= 3
        """A script can iterate over a table that has tables or functions as keys."""
        self.bulk_codecs: Final = level >= 3
        """cjson and cmsgpack charge by value and by byte, not by instruction (`lua/sandbox/bulk.lua`)."""
        self.fingerprints: Final = level >= 3
        """The state contains a fingerprint (`replica/fingerprints.py`)."""
        self.long_commands: Final = level >= 3
        """A write that reaches a limit for work is no error: it runs in a worker (`replica/gate.py`)."""
        self.wall_offset: Final = level >= 3
        """The log's time is steady, and an offset follows the wall clocks (`replica/wall_offset.py`)."""
        self.passes_empty_nodes: Final = level >= 3
        """XTRIM and XDEL do not fail if the first node of a stream is left with deleted entries only."""
        self.converts_old_rows: Final = level >= 3
        """No state has rows of e3e9476, unless it is marked for their conversion."""

        # Level 4.

        self.records_dropped_once: Final = level >= 4
        """A long write that is dropped stores its error as the reply of its RAFT.ONCE number."""
        self.charges_lua_operands: Final = level >= 4
        """A script pays for each step whose time grows with its operands (`lua/sandbox/limits.lua`). Errors
        name its local variables as in Redis."""
        self.counts_steps: Final = level >= 4
        """The steps of a command have a limit, and count for its entry (`keyspace/rows/budget.py`)."""
        self.caps_entries_read: Final = level >= 4
        """ENTRIESREAD of XGROUP is at most the number of added entries, as in Redis 8.8."""
        self.weighs_groups: Final = level >= 4
        """MEMORY USAGE of a stream counts its consumer groups."""
        self.drops_pending_in_bulk: Final = level >= 4
        """XGROUP DESTROY and DELCONSUMER delete many pending entries as ranges."""
        self.json_and_search: Final = level >= 4
        """RESTORE takes JSON, and there are the ACL categories and modules of JSON.* and FT.*."""

        # Level 5.

        self.bounds_upkeep: Final = level >= 5
        """Expiry and the work on indexes have limits, outside commands and in those that may not be long
        (`keyspace/upkeep.py`)."""
        self.outlasts_hung_targets: Final = level >= 5
        """While the target of a move does not take its range, TTLs go on, and the source answers scans."""
        self.tells_overtaken_once: Final = level >= 5
        """A RAFT.ONCE below the last number of its slot gets OVERTAKEN, not EXECUTED."""
        self.whole_search: Final = level >= 5
        """A new index stems and ranks. Queries and FT.INFO are as in Redis."""
        self.json_of_redis_8_8: Final = level >= 5
        """JSON.DEL deletes an emptied root, no integer overflows, JSON.GET knows FORMAT, JSON.ARRPOP of
        nothing changes nothing, commas in strings are no values, and RESTORE reads the binary encoding."""
        self.drops_bad_entries: Final = level >= 5
        """The log has rulings (`replica/bad_entries/`), and there is a quarantine. A node that supports this
        level takes a `SuspectReport`, whatever the cluster's level."""
        self.marks_displaced_groups: Final = level >= 5
        """A group stores that another one has taken its place (`Card.displaces`)."""
        self.outlasts_old_disks: Final = level >= 5
        """Moves and new groups are numbered by the clock, and a source stores its last number."""
        self.keeps_configured_password: Final = level >= 5
        """The user `default` has the configured password until a rule sets passwords (`acl/users.py`)."""
        self.bounds_single_steps: Final = level >= 5
        """The steps of a single command have a limit also if it may not be long."""
        self.charges_json_numbers: Final = level >= 5
        """Decoding JSON costs more for each number with a large exponent or very many digits."""
        self.reuses_stream_numbers: Final = level >= 5
        """After 2^32 consumers of a group, or groups of a stream, new ones take the free numbers."""
        self.revisions_follow_time: Final = level >= 5
        """Revisions grow with the time, not with the log index (`keyspace/revision_clock.py`)."""

        # Level 6.

        self.skips_abandon_history: Final = level >= 6
        """RAFT.SKIP gives up writes that clients may have seen, and says so as a restore does."""
        self.charges_search_lengths: Final = level >= 6
        """FT.* commands pay for long names, keys, values and definitions (`search/work.py`)."""
        self.searches_in_bulk: Final = level >= 6
        """Queries skip terms, read rows in blocks, and foresee their limit. Only their charges differ."""
        self.old_indexes_keep_terms: Final = level >= 6
        """A query on an index of level 4 reads numbers, escapes and fields as at that level."""
        self.quarantines_by_key: Final = level >= 6
        """The quarantine of a command begins with its keys."""
        self.bars_fatal_writes: Final = level >= 6
        """The log has `Verdict.ENDED_NODE`, and the quarantine bars such writes from workers."""

        # Level 7.

        self.refuses_whole: Final = level >= 7
        """A refusal that Redis does not have undoes and refuses the whole transaction or script
        (`ReplyError.refuses_whole`)."""
        self.names_branches: Final = level >= 7
        """The card of a group can have `Card.branch`."""
        self.portable_listpacks: Final = level >= 7
        """RESTORE takes both forms of a disputed back-length, and DUMP avoids them (`rdb/listpack.py`)."""
        self.wrappers_count_subscribers: Final = level >= 7
        """PUBLISH in RAFT.ONCE and RAFT.IF returns the count of its entry, as in a script, and not 0."""
        self.unpacks_directly: Final = level >= 7
        """`struct.unpack` reads the usual formats with fewer instructions (`lua/libraries/struct.lua`)."""

        # Level 8.

        self.exact_time: Final = level >= 8
        """Each script and transaction has its own TIME (`keyspace/command_clock.py`)."""
        self.renews_scripts: Final = level >= 8
        """Each use keeps a script in the cache, there is RENEWSCRIPT, and large scripts stay longer."""
        self.scripts_call_command_info: Final = level >= 8
        """A script may call COMMAND INFO with names (`engine/scripts/command_info.py`)."""
        self.scripts_call_pubsub: Final = level >= 8
        """A script may call PUBSUB (`engine/scripts/pubsub.py`)."""
        self.scans_whole_database: Final = level >= 8
        """One SCAN returns all keys if its COUNT is at least their number (`commands/keys.py`)."""
        self.exact_watch: Final = level >= 8
        """The state lists the latest deletions (`keyspace/deletions.py`), and there is `Watched.time_ms`."""
        self.stores_more_values: Final = level >= 8
        """The default snapshot of the library has the newer forms of `library/values.py`."""
        self.wraps_struct_sizes: Final = level >= 8
        """In `struct.unpack`, a size of 2^64 or more before `c0` counts as 0 (`lua/libraries/struct.lua`)."""
        self.samples_memory: Final = level >= 8
        """MEMORY USAGE samples a stream, and takes the size of a list from its record."""
        self.tries_more_calls: Final = level >= 8
        """A script has twice as many calls in its first try (`engine/budget.py`)."""

        # Level 9.

        self.once_replies_have_owners: Final = level >= 9
        """A user with limited permissions gets only its own stored replies of RAFT.ONCE."""
        self.parses_keys: Final = level >= 9
        """The checks of ACL rules and slots take the keys of SORT, GEORADIUS* and XREAD* from the command's
        parser (`engine/catalog/earlier_keys.py`)."""

    def has_commands_of(self, level: int) -> bool:
        """Tell whether a command exists whose definition names this level."""
        return level <= max(self.level, 1)


_LEVELS: Final = tuple([Compat(level) for level in range(FEATURE_LEVEL + 1)])

FIRST_RELEASE: Final = _LEVELS[0]
NEW_CLUSTER: Final = _LEVELS[1]
CURRENT: Final = _LEVELS[FEATURE_LEVEL]


def at_level(level: int) -> Compat:
    """Return the switches of a feature level. This release knows none beyond its own."""
    return _LEVELS[min(level, FEATURE_LEVEL)]


def is_first_release_configuration(payload: bytes | None) -> bool:
    """Tell whether e3e9476 has written a cluster configuration: as a MessagePack array of six fields."""
    return payload is not None and payload.startswith(b"\x96")
