"""A redis.conf and the flags of redis-server, as the settings of a node (docs/redis-conf.md).

`syntax.py` finds the directives, `table.py` classifies them, and `translation.py` makes settings of them.
"""
