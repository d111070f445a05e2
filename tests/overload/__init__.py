"""Clients overload a cluster, while normal clients measure what they notice: `python -m tests.overload`."""
