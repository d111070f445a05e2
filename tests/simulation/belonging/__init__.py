"""Clusters that are founded, grown, emptied, copied, restored and moved, under proxies.

`hosts.py` runs production's `Place`, `AutoJoin`, `Inquiry` and handshake on a virtual event loop. Raft is
only a model there: a node with a connected majority leads, and its entries commit at once. `proxies.py` has
the real choice of a proxy, and its checks. `run.py` has the accidents, and the checks of the nodes.
`old_sites.py` checks who serves after a recovery.
"""
