"""Backups: a snapshot of the state in one file, and a new cluster from such a file.

    archive.py      the format of the file
    group_set.py    the backup of a sharded cluster: a directory with such a file for each group
    paths.py        where such files are: on this host, or in S3 (`object_storage.py`, `object_errors.py`)
    retries.py      how long nodes and tools repeat a request to S3
    download.py     gets a snapshot from a node that serves clients
    throttle.py     limits the speed at which a state is read
    restore.py      makes the data directory of a new cluster
    new_cluster.py  turns the restored state into that of a new cluster
    verify.py       restores a backup into a scratch directory, and checks every row

Scheduled backups (`services/backups/schedule.py`) and archived log entries give any point in time:

    points.py           where a backup stands in the history of its cluster
    retention.py        which backups stay
    ownership.py        whether a node may write and delete, or is a clone or rolled back
    place.py            where a node runs, which tells a copy from its original
    promises.py         which ones must be there
    losses.py           which of these the operator has given up
    log_archive.py      the files with the entries
    catalog.py          what a backup directory holds
    planner.py          chooses histories, backups and ends, or the nearest point that works
    reader.py           reads the directory, and its archive (`log_reader.py`), in parallel (`parallel.py`)
    replay.py           applies entries to the state of a backup
    point_in_time.py    follows a plan, also for the groups of a sharded cluster
    coverage.py         plans the restores that must work
    inspection.py       finds all that is damaged or missing
    logged_commands.py  finds commands in the entries

`cli/data/commands.py` has the commands.
"""
