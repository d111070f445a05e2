"""One cluster under load, backups, the archive and faults: `make endurance MINUTES=60`.

A round of chaos is too short to show a leak, and `make soak` has no faults. Here the amount of data stays the
same, and node 1 of each group is paused but never ended. So its memory and descriptors must stay flat, and
so must the disks and the backup directory.

Each client has keys of its own, and so knows what each reply must be. At the end all nodes are killed, and
a cluster that is restored from the archive must have every write.

    sharded.py     the default: two groups with little data, whose slots move
    unsharded.py   with `--unsharded`: one group with more data than memory, used through the proxy
    idioms.py      in both: the idioms, each with many clients at once
"""
