"""The programs of `test_rolling_restart.py`."""
