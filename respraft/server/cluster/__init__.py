"""Work across nodes: joining, WAIT, fan-out of commands, consistency checks, and backups."""
