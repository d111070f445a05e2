"""Lua scripts, as Redis runs them: with the same result on every node, and with an end.

Each node runs the scripts of the log itself, when it applies their entries. So a script that stopped or
blocked one node would do this to all nodes, and again at every start. This package prevents that. It knows no
Redis command and no keys: `ScriptHost` gives it these.

**The same on every node.** Scripts share one environment that they cannot change, so nothing is left of a
run. What differs between processes is hidden: addresses, the collector of garbage, random numbers. A script
that uses a table as a key is undone, and runs again with `lua/sandbox/stand_ins.lua`.

A used Lua state could differ from a new one in its stack and its free memory. So a state is replaced when its
stack has overflowed, and it has a quarter of the memory limit. A script that needs more is undone, and runs
again in a new state with the full limit.

**An end.** Work is counted in instructions of Lua. Functions in C charge for what they do, and `bytecode.py`
adds charges to instructions that can be slow. No script can catch that it is stopped.

**No way out.** Scripts see Lua functions only. No object of Python ever gets to them (`state.py`).

`interpreter.py` runs scripts, and `functions.py` the functions of libraries (FUNCTION LOAD).
"""
