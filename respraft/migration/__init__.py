"""Moves data from Redis to respraft, and back.

export.py      writes an RDB file from a snapshot of a node or from a backup
commands.py    turns the entries of an RDB file into commands
target.py      pipelines commands to a node, and counts what was refused
import_rdb.py  imports an RDB file
psync.py       receives the replication stream of a running Redis server
spool.py       buffers that stream on disk
follow.py      executes the commands of that stream on a cluster
"""
