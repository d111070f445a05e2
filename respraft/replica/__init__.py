"""The replica: applies the replicated log to a state machine, and proposes the commands of its clients.

    writes   client ──> proposer ──> forwarding ──> leader, admission ──> Raft log
                                                                             │
             client <── answer <────── applier <── committed entries ────────┘

    reads    client ──> read_barrier ──> reads ──> answer

* `bundle`, `batch`, `payload`: the commands of one client, of one log entry, and their encoding
* `session`: each batch is applied exactly once, however often it is sent
* `proposer`: collects batches on the client's node, and sends them until they are applied
* `window`, `group_commit`: when the next batch or read barrier leaves
* `admission`: which batches a leader appends
* `reads/`: answers reads from the local state
* `gate`, `bad_entries/`: entries that run in a worker, because they are long or have stopped a node
* `snapshots`, `compaction`, `retention`: flush the state, compact the log, send and install snapshots
* `membership/`: form a cluster, accept peers, change the members
* `feature_level`: which commands and formats all members support
* `fingerprints`: detect a state that has diverged
* `replica`: calls all of these in the order of a *turn*, which is one iteration of the event loop

This package has no I/O, clock or random numbers. The driver (`node/driver.py`) and the simulator provide
them. They do what `Replica.take_output` and `finish_turn` return.
"""
