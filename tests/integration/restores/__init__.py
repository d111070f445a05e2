"""Restores from a backup place, and the buckets that hold one."""
