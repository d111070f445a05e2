"""Applications on the day of a backlog: one of their calls is a large command, and the leader dies in it.

Each test runs at two sizes. The application makes one job, and the test copies it to plant the backlog.
Afterwards the killed node returns, and all three must have the same rows.
"""
