"""The core of `respraft proxy`: connections that outlive their node. No I/O.

    application ──> proxy ──link──> node A     A dies, perhaps after a write has committed
                      └────link──> node B      B fences A's copies, and continues

The proxy needs no parser. It keeps a client's bytes until a node says that their commands are answered. With
its replies, a node sends a *checkpoint*: how many commands are answered, and the state of the connection. The
next node gets the last checkpoint and the kept bytes. These rules make that exact:

1. A connection has a random id. Each of its *links* has a higher *epoch* than the one before.
2. A node proposes writes only when the proxy has acknowledged the checkpoint in front of them. So no read
   runs again after a later write, and at most one bundle is in doubt.
3. The writes carry a *stamp* (`replica/stamp.py`). Each node refuses those of an old epoch, and stores the
   replies of the others in the connection's *record* (`engine/ledger.py`).
4. To resume with unanswered commands is one write, which raises the epoch. No copy on the old node can run
   after it, so the record says what has run. A false alarm costs only a pause.
5. Records expire. A stamp has a revision that the *proxy* has seen, and that precedes each write whose reply
   it lacks. Without a record, the stamp is refused if a record after that revision may have expired.
6. What cannot be continued exactly is closed.
7. The writes of a client that has left run before later ones, or never (`order.py`).
8. When the proxy leaves a node, the clients that track keys there drop their caches at once, or are closed.
9. A SUBSCRIBE that changes its node is answered before the bytes of other clients leave (`subscribers.py`).

`wire.py` has the frames, `connection.py` one client, `failover.py` its attempts, `histories.py` the choice of
the cluster, `nodes.py` that of the node, and `link.py` finds dead links. `server/connections/framed.py` is
the other end.
"""
