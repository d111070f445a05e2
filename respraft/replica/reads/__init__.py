"""Answers reads from the state of this node, without a log entry.

* `read_barrier`, `reservations`: when a linearizable read may run
* `catch_up`: when a stale read may run
* `reads`, `long_reads`: run it, on the event loop or in a worker
"""
