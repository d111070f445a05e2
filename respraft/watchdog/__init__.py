"""The watchdog, which ends a node that is stuck in one log entry, and the record by which it sees that."""
