"""Backups, archives and restores: `python -m tests.simulation --restores`.

store.py      a backup directory in memory, and its faults
machine.py    a node's mount of it, and the other files of its data directory
host.py       runs production's schedule, ownership check, archiver and retention on a simulated node
cluster.py    a Raft group with such nodes, and a client
course.py     what the two kinds of seeds share

run.py        a seed with failing requests and damaged files
model.py      what was written, and what the files must be able to restore
audit.py      compares `backups`, `restore`, `find` and `verify` with that model

accidents.py  a seed with clones, rollbacks, missing mounts and deleted files
images.py     snapshots of all volumes
ledger.py     which cluster has written each file
tools.py      compares `status` and `verify` with what a restore gives
"""
