"""What a node measures and reports: status, metrics, SLOWLOG, MONITOR, and the event log."""
