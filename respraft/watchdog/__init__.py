"""The watchdog, which reports and ends a node that is stuck, and the activity record that it reads."""
