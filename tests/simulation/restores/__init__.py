"""Backups, archives and restores: `python -m tests.simulation --restores`.

store.py    a backup directory in memory, and its faults
host.py     runs production's schedule, archiver and retention on a simulated node
cluster.py  a Raft group with such nodes, and a client
model.py    what was written, and what the files must be able to restore
audit.py    compares `backups`, `restore`, `find` and `verify` with that model
run.py      the course of a seed
"""
