"""Moves data from Redis to respraft, and back.

export.py        writes an RDB file from a snapshot of a node or from a backup
commands.py      turns the entries of an RDB file into commands, and divides large commands
target.py        sends commands to a node in batches, and repeats those that it has not executed
omissions.py     what an import has left out
importer.py      imports RDB entries, and the commands of an AOF or a replication stream
import_files.py  checks and imports an RDB file, an AOF, or a directory of them
held_ttls.py     keeps keys from expiring while an AOF is replayed
psync.py         receives the replication stream of a running Redis server
spool.py         buffers that stream on disk
follow.py        follows that stream, and measures the lag
"""
