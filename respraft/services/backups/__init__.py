"""The backups of a running node: the schedule, the archive of the log, and RAFT.BACKUP."""
