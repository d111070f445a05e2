"""Runs of a user's typed state machine, with rolling upgrades and a node that computes wrongly.

programs.py   the releases of the user's program
node.py       a node with the library's services, as `AsyncNode` wires them
ledger.py     what the calls must return, and the state after each entry
run.py        the callers, the operator's deployments, and the promises
"""
