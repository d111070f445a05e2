"""Two exhaustive searches on the real classes. `docs/testing.md` states their bounds.

**Orders** checks safety: all orders of messages, syncs, crashes and elections.

    order_scenes.py   where a search begins
    bounds.py         what may happen from there on
    node_state.py     one state of one node
    steps.py          what an input does to such a state
    invariants.py     what must hold after each step
    orders.py         the search

**Quorums** checks liveness: each stage of a membership change against each quorum that returns.

    quorum_scenes.py  the changes
    stages.py         what the disks may hold, and who returns
    links.py          cores behind the rules for peer links
    quorums.py        the check

`__main__.py` is `make explore`. The tests run small bounds, and plant mistakes that must be found.
"""
