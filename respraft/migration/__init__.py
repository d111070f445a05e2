"""Moves data from Redis to respraft, and back.

export.py      writes an RDB file from a snapshot of a node or from a backup
commands.py    makes commands of the entries of an RDB file
target.py      sends commands to a node, many at a time, and counts what was refused
import_rdb.py        imports an RDB file
psync.py     receives everything from a running Redis server
spool.py       keeps it in files until it has its turn
follow.py      executes the commands of that server on a cluster
"""
