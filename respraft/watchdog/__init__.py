"""The watchdog, which ends a node that is stuck in one log entry, and the activity record that it reads."""
