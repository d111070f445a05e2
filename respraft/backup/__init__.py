"""Backups: a snapshot of the state in one file, and a new cluster from such a file.

    archive.py      the format of the file
    group_set.py    the backup of a sharded cluster: a directory with such a file for each group
    download.py     gets a snapshot from a node that serves clients
    throttle.py     limits the speed at which a state is read
    restore.py      makes the data directory of a new cluster
    new_cluster.py  turns the restored state into that of a new cluster
    verify.py       restores a backup into a scratch directory, and checks every row

`cli/data.py` has the commands. Scheduled backups use `archive.py`, too (`server/cluster/backup_schedule.py`).
"""
