"""Finds commands that take longer than their charge says: `make costly`.

calls.py      makes calls of every command from its COMMAND DOCS
data.py       keys of every type, in the shapes on which commands are slow
lengths.py    FT.* commands with long names and long values
search.py     measures each call, and compares its cost for a unit of charge with the median
scripts.py    repeats the functions of Lua and the sequences of `scripts.txt` until a limit
pauses.py     measures whole entries: without long commands, with costly content, and their upkeep
"""
