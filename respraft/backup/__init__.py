"""Backups: a snapshot of the state in one file, and a new cluster from such a file.

    archive.py    the format of the file
    download.py   gets a snapshot from a node that serves clients
    restore.py    makes the data directory of a new cluster
    verify.py     restores a backup into a scratch directory, and checks every row
    commands.py   `respraft backup`, `restore` and `verify`

The node that makes backups by itself uses `archive.py`, too (`server/cluster/backup_schedule.py`).
"""
