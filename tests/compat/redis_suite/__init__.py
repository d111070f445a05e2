"""Runs the test suite of Redis against a cluster. `__main__.py` explains it."""
