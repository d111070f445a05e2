"""Which cluster a node belongs to. Two clusters that serve the same clients would grant each lock twice.

    the data directory ── own.py ──────┐
    the settings ──────── own.py ──────┼──> decision.py ──> run, found, join, wait or refuse
    other nodes ───────── inquiry.py ──┘

`decision.py` is the only place with rules, and has no I/O. `facts.py` has its input. These carry it out:

    guard.py            a server founds a cluster, looks for others while it runs, and yields
    former_peers.py     an empty node, also of the library, waits until they would have dialled it
    succession.py       an old site does not serve beside its successor, which `successor_search.py` finds
    arrival.py          a server joins by itself, as with `cluster.join`; `joining.py` has the steps
    running_cluster.py  `restore` and `recover` ask whether the old cluster runs
    members.py          RAFT.CLUSTER and RAFT.NODE; `roles.py` judges promotions and demotions

Nodes ask each other on the peer port if they have a secret (`peer_port.py`), and otherwise on the client port
(`client_port.py`). `empty_start.py` asks the backups, when no node is left that could answer.

Within one cluster, each handshake checks that the peer is a member (`replica/membership/bootstrap.py`). A
proxy chooses its cluster by what the nodes tell it (`proxy/histories.py`).
"""
