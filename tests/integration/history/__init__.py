"""Histories that end or go on: restore, recover, skip, and the positions of RAFT.WATCH."""
