"""Moves data from Redis to respraft, and back.

export.py        writes an RDB file from a snapshot of a node or from a backup
exported.py      describes that file
write_counts.py  finds the writes that a cluster takes during an export
redis_directory.py  puts that file where a Redis loads it
dump_file.py     the dump and the AOF that a save renews in a data directory
known_files.py   tells them from files that others have put there
commands.py      turns the entries of an RDB file into commands, and divides large commands
target.py        sends commands to a node in batches, and repeats those that it has not executed
router.py        sends each command to the group of a sharded cluster that owns its slot
omissions.py     what an import has left out
importer.py      imports RDB entries, and the commands of an AOF or a replication stream
import_files.py  checks and imports an RDB file, an AOF, or a directory of them
reprieve.py      lets only the source expire the imported keys
late_writes.py   finds the keys that may be lost where that is not possible
source.py        finds the masters of a running source, also behind a Sentinel or in a Redis Cluster
shards.py        imports one shard of a Redis Cluster among the others
settings.py      copies or names the ACL users and settings of the source
psync.py         receives the replication stream of a running Redis server
spool.py         buffers that stream on disk
follow.py        follows that stream, and measures the lag
summaries.py     reduces a key to what is compared
comparison.py    compares a source and its copy
replay.py        imports files into a state of this process, for that and for a first start
local_state.py   is that state
redis_files.py   decides what a start does with the files of Redis in its data directory
first_start.py   founds a cluster with their data
"""
