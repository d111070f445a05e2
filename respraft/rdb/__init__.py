"""Redis's format for values on disk and in DUMP.

    versions.py     which version of the format has what
    primitives.py   lengths and strings
    listpack.py     packed lists of elements, the present form and the older ones
    streams.py      a stream with its consumer groups
    values.py       a value of any type
    foreign.py      values that respraft cannot store
    dump.py         the value of DUMP and RESTORE: a value with a version and a checksum
    file_*.py       RDB files
    aof.py          append-only files and their manifest

All versions up to Redis 8.8 and Valkey 9.1 are read. A value is written in the oldest version that holds it,
which is that of Redis 7.0 for most.
"""
