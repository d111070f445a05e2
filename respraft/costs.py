"""All weights and exchange rates of the budget (`engine/budget.py`).

Work is counted in elements. A weight says for how many elements an operation counts. `work=` in a command's
definition is the weight of one call. The weights are part of the replicated behaviour: a change needs a
switch in `compat.py`.

A script or a transaction can repeat an operation until its limit for work. `make costly`
measures how long that takes.
"""

from typing import Final

# Exchange rates.

UNITS_PER_ELEMENT: Final = 10
"""Units of a script (`lua/interpreter.py`) that take as long as one element."""

STEPS_PER_ELEMENT: Final = 4
"""Steps (`keyspace/rows/budget.py`) that a command may make for each element of its limit for work."""

NAME_BYTES_PER_UNIT: Final = 64
"""Bytes of a command's name for which a script pays one unit. The sandbox charges only long arguments."""

DESCRIPTION_ELEMENTS: Final = 50
"""Elements that take as long as COMMAND INFO of one command or subcommand in a script."""

ARGUMENTS_PER_ELEMENT: Final = 3
"""Arguments in a transaction that take as long as one element. Commands with options take longer."""

READ_COMMAND_BYTES: Final = 512
"""Each read counts for this many bytes more than it returns. So a turn has at most 8,000 reads: about 20
ms."""

READ_ELEMENT_BYTES: Final = 256
"""Each element that a read looks at counts for this many bytes. This bounds KEYS in each turn, too."""

PATTERN_BYTES_PER_ELEMENT: Final = 2
"""Bytes of a glob pattern that are compiled in the time of one element."""

CHANNEL_STEPS_PER_ELEMENT: Final = 4
"""Steps of matching a channel (`engine/patterns.py`) that take as long as one element."""

GLOB_STEPS_PER_ELEMENT: Final = 2048
"""Steps of a glob search that take as long as one element."""

SEARCHED_BYTES_PER_STEP: Final = 64
"""Bytes of a name that a glob pattern searches for the text behind a star in the time of one step."""

KEPT_BYTES_PER_ELEMENT: Final = 16 << 10
"""In a worker, each element and each call of a transaction or script lets it write so many bytes more."""

REPEATED_BYTES: Final = 64
"""Memory for each element of a result in which elements may repeat, besides their texts."""

# Weights of operations.

FLOAT_ELEMENTS: Final = 20
"""The work of adding to a number with a fraction, with 64 bits of mantissa."""

DIGITS_PER_STEP: Final = 4
"""Digits of such a number that take as long as one step. An exponent counts for as many as it stands for."""

HASHED_BYTES_PER_STEP: Final = 16
"""Bytes of an element of a HyperLogLog that are hashed in the time of one step."""

CHECKED_BYTES_PER_STEP: Final = 300
"""The same for the bytes of a transaction, which its commands copy or checksum. The largest argument fits."""

CHANGE_ELEMENTS: Final = 4
"""The work of changing a part of a string."""

AREA_ELEMENTS: Final = 20
"""The work of finding the parts of the earth that a search needs."""

GROUP_ELEMENTS: Final = 10
"""The work of reading for a consumer of a group."""

CODE_BYTES_PER_ELEMENT: Final = 16
"""Bytes of a script that are compiled in the time of one element."""

CODE_ELEMENTS_MAX: Final = 70_000
"""Maximum work of compiling a script. With more, a script that is too long would get the error of the limit
for work, and not the error that says how long it may be."""

LONG_CODE_BYTES: Final = 64 << 10
"""The compilation of a longer script counts at each call. A node keeps few of these scripts compiled, and
each node may keep others."""

LIBRARY_STEPS: Final = 300
DUMPED_LIBRARY_STEPS: Final = 40
"""For loading a library, besides compiling it, or for deleting it. And for reading it from a payload."""

FLUSH_STEPS: Final = 64
"""For replacing the databases that FLUSHDB or FLUSHALL empties."""

DELETION_CHUNK_STEPS: Final = 100
"""For searching a chunk of the latest deletions for watched keys."""

SCAN_STEPS: Final = 32
"""For the deleted and expired rows that a scan of a collection may pass, however little it returns."""

ONCE_STEPS: Final = 32
"""For storing the reply of RAFT.ONCE."""

RESTORE_STEPS: Final = 32
"""For checking a payload and replacing a key, however small they are."""

RESTORED_ELEMENTS: Final = 3
"""The work of restoring one element, besides reading it."""

RESTORED_TTL_ELEMENTS: Final = 6
"""What the TTL of a hash field adds to reading it."""

PACKED_PER_ELEMENT: Final = 5
"""Members of a small collection that are read in the time of one element. Such a collection is one value."""

RANK_ELEMENTS: Final = 14
"""The work of finding a rank, or the member with a rank, in a large sorted set."""

DRAW_ELEMENTS: Final = 10
"""The work of one draw from a large collection. A draw reads a part of the rows."""

FIRST_DRAW_ELEMENTS: Final = 6
NEXT_DRAW_ELEMENTS: Final = 4
"""The work of drawing from a large collection, besides `DRAW_ELEMENTS`."""

DRAW_STEPS: Final = 112
FEW_DRAWS: Final = 16
"""For the deleted rows that a draw may pass. Only the first few draws of a command pay this, so that a
thousand need no worker."""

RANDOM_KEY_STEPS: Final = 112
"""For the seeks of RANDOMKEY, and the deleted rows that it may pass."""

SPLIT_STEPS: Final = 128
"""For the deleted rows that may be passed to split a part of a rank index."""

COMPARED_MEMBERS_PER_STEP: Final = 2
"""Members of a small sorted set that are compared with the limits of BYLEX in the time of one step."""

REVERSED_ELEMENTS_PER_STEP: Final = 8
"""Elements of a list that are unpacked and reversed in the time of one step."""

POPPED_ELEMENTS: Final = 4
"""The work of removing a member of a large set or sorted set, besides one element."""

COUNTED_BITS_PER_ELEMENT: Final = 16 << 10
"""Bits that are counted in the time of one element."""

FRONT_ELEMENTS: Final = 13
"""The work of popping elements from the front of a large list, besides that of popping from its back."""

NODE_ELEMENTS: Final = 15
"""The work of finding a node of a stream that has several."""

STREAM_ELEMENTS: Final = 20
"""The work of reading a whole stream, besides that of its entries."""

PENDING_ELEMENTS: Final = 11
"""The work of delivering an entry again that is pending."""

TIME_INDEX_ELEMENTS: Final = 4
"""The work of adding a pending entry to the time index of its group, or of removing it."""

REFERENCE_ELEMENTS: Final = 3
"""The work of opening a group for DELREF or ACKED, and of acknowledging an entry there."""

IID_ELEMENTS: Final = 60
"""The work of storing an idempotent id, and of deleting those that it replaces."""

FORGOTTEN_IID_ELEMENTS: Final = 6
"""The work of XCFGSET for each idempotent id."""

SPARSE_BYTES_PER_ELEMENT: Final = 10
"""Bytes of a small HyperLogLog that are read and written in the time of one element."""

INFO_GROUP_ELEMENTS: Final = 12
INFO_PENDING_ELEMENTS: Final = 2
"""The work of XINFO STREAM FULL for a group, and for a pending entry, besides one element for each."""

ELEMENTS_PER_WORK: Final = 8
"""Copying so many elements of a list costs as much as changing one."""

CHANGE_WORK: Final = 15
"""Removing elements from the middle of a chunk costs as much as changing this many elements."""

PAGE_WORK: Final = 30
"""Dropping the chunks of a page of the index as a range costs as much as changing this many elements."""

NODE_WORK: Final = 10
"""Deleting a node of a stream costs as much as changing this many elements."""

SAMPLED_BYTES_PER_ELEMENT: Final = 256
"""Of the nodes that MEMORY USAGE reads in a first try. Key browsers send SAMPLES 0, so a worker takes over
early."""

NODE_BYTES_PER_WORK: Final = 2 << 10
"""Reading so many bytes of nodes costs as much as changing one element."""

DELETION_ELEMENTS: Final = 8
"""The work of deleting an entry, besides finding its node."""

SEEK_STEPS: Final = 16
WRITE_STEPS: Final = 2
"""For beginning an iteration over a collection, and for writing a row. Reading a row is one step, or more
if it has a long key, which commands hash or match."""

EXPIRED_BYTES_PER_STEP: Final = 64
"""Bytes of an expired key or field that count for one step. So a round of expiry needs little memory."""

# JSON and search.

JSON_BYTES_PER_ELEMENT: Final = 512
JSON_VALUES_PER_ELEMENT: Final = 12
JSON_CONTAINERS_PER_ELEMENT: Final = 8
"""What is decoded or encoded in the time of one element. A text counts for the sum of the three."""

JSON_SLOW_NUMBER_ELEMENTS: Final = 6
"""The work of decoding a number with three digits in its exponent, or a hundred before it."""

JSON_VISITS_PER_ELEMENT: Final = 4
"""Members of an object or an array that a path selects or passes in the time of one element."""

TEXT_BYTES_PER_ELEMENT: Final = 16
"""Bytes of a text that are divided into words in the time of one element."""

QUERY_TOKEN_ELEMENTS: Final = 2
"""The work of parsing a token of a query."""

NAME_BYTES_PER_ELEMENT: Final = 4096
"""Bytes of a property's name, or of a document's key, that are looked up in the time of one element."""

ARGUMENT_BYTES_PER_ELEMENT: Final = 1024
"""Bytes of the arguments of a search that are copied and hashed in the time of one element."""

NUMBER_BYTES_PER_ELEMENT: Final = 32
"""Bytes of a string that are read as a number in the time of one element."""

COMPARISONS_PER_ELEMENT: Final = 4096
"""Bytes that the search for a part of a text compares in the time of one element."""

BUILT_KEY_ELEMENTS: Final = 20
"""The work of indexing a key of the database, for a command that must complete an index."""

POSTING_STEPS: Final = 2
"""For the row of a term or a number in an index, besides writing it."""

POSTING_BYTES_PER_STEP: Final = 64
"""Each such row repeats the key. So many bytes of a long one count for a step, which bounds their memory."""

ENTRY_BYTES_PER_STEP: Final = 512
"""Bytes of the entry of a document that are read in the time of one step."""

VECTOR_NUMBERS_PER_ELEMENT: Final = 32
"""Numbers of a JSON array that are checked and packed in the time of one element."""

DISTANCE_NUMBERS_PER_ELEMENT: Final = 64
DISTANCE_CALL_ELEMENTS: Final = 60
"""Numbers of a vector that are read and compared in the time of one element, and the work of each block."""

STEM_ELEMENTS: Final = 6
"""The work of stemming a word. Log entries depend on it, so it stays although a new word takes longer."""

DIGESTED_BYTES_PER_ELEMENT: Final = 1024
"""Bytes of a field that are hashed in the time of one element, to tell whether it has changed."""

DECIMAL_ELEMENTS: Final = 60
"""The work of a logarithm or a power, which `decimal` computes alike on every host."""

CACHED_NUMBERS_PER_ELEMENT: Final = 4096
"""Numbers of a cached matrix that are multiplied in the time of one element. No log entry uses that cache."""
