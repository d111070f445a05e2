"""Every quorum must serve while all other nodes stay down, wherever a change of the members was cut off.

`run.py` has the course of a run. `changes.py` cuts changes off, and `returns.py` lets each quorum return.
Joiners get their ids as real ones do (`operator.py`), and a link needs the right address (`network.py`).
"""
