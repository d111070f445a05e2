"""Moves data from a busy Redis or Valkey into a cluster and back: `make moving`.

load.py      fills a source, and keeps writing to it
contents.py  compares two servers with plain commands
move.py      one run: import, switch over, compare, export, compare
"""
