"""Subscriptions, keyspace notifications, and the change feed of RAFT.WATCH."""
