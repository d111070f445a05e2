"""Conformance: each step of the consensus core in simulated runs, checked against a model of Raft.

`python -m tests.simulation --conformance --seeds 100` checks many seeds.

`model.py` is the model, with `log.py`. It was written from the Raft paper and Ongaro's dissertation, and not
from `respraft/raft/`. Read it beside Figure 2 of the paper. `properties.py` is Figure 3, and `extensions.py`
is what the dissertation adds. `recorder.py` explains each step of a core by actions of the model.
`simulation.py` connects the recorder to the simulator.

**Intended differences between respraft and the paper.** The recorder allows only these:

* A leader sends entries before earlier ones are confirmed, and may send any of them again. So the model has
  no `nextIndex`. The consistency check of AppendEntries makes every start safe.
* A follower confirms several appends with one answer, which names the last entry. One confirmation includes
  all earlier ones.
* A follower does not compare entries up to its commit index. Every leader has them (§5.4.3).
* A heartbeat is a message of its own. It commits only what its receiver has confirmed, so it needs no
  consistency check. A node without an entry of the leader's term may doubt that (`raft/rollback.py`).
* A follower commits an entry for which its leader has vouched (`vouching.py`).
* A refusal leaves before a new term is on disk. Only votes, requests for votes, and confirmed entries are
  promises that a crash could break.
* A node may refuse a vote that it could give, because it hears a leader (§D4.2.3) or has promised a leader
  time for its lease (§D6.4.1). This is as safe as a lost message.
* A node starts an election only after a pre-vote (§D9.6), or when the leader has asked for it (§D3.10).
* The disk has a lower bound of the commit index, so the commit index is not 0 after a restart.
* A snapshot is valid whoever leads now, because it contains only committed entries. A node that has the
  snapshot's last entry keeps its log and does not use the snapshot.
* The voters change with joint consensus (§6), also when only one server joins or leaves. New voters are
  learners first (§D4.2.1).

**What the model does not see:** the time stamps of entries, what the entries mean, and whether a node that
lost its disk still votes under its old id. `tests/simulation/checkers.py` checks these.
"""
