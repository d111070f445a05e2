"""The consensus core: Raft without I/O.

Start here if you are new to this code. This page explains the protocol. The modules hold the details.

The nodes of a cluster keep a replicated log. A committed entry is never lost or replaced, and it has the same
index on every node. Each node applies the committed entries in order to its state machine. The nodes begin
with the same empty state, so they all reach the same state. The cluster makes progress while a majority of
its voters is alive and connected. Without a majority it stops, but it loses nothing.

**Terms and leaders.** Time is divided into numbered terms. Each term has at most one leader: a node votes
once per term, it writes its vote to disk first, and a candidate needs a majority of the votes
(`election.py`). Every message carries its sender's term. A node that sees a newer term enters it. A node that
receives a request of an older term answers with the current one.

A follower that hears no leader for a random time, its election timeout, starts an election. First it asks the
voters whether they would vote for it (pre-vote). This changes no term. A node that has recently heard a
leader refuses every vote. These two rules keep a node that was cut off or removed from disrupting the
cluster. Where disks or the network are slow, a candidate waits longer for its votes (`backoff.py`).

**The log.** Only the leader creates entries. It sends them to the followers in appends. An append names the
entry before its first one, the *base*, by index and term. If a follower has the same base, both logs are
equal up to there (log matching). Otherwise the follower refuses, and its hint tells the leader where to try
next. Finding the common point takes about one round trip per term that the follower missed. The follower
removes only entries that conflict with the leader's (`log.py`, `follower.py`). The leader sends further
appends before the first one is answered, and it limits their number and bytes (`progress.py`).

**Commit.** An entry is committed when a majority has it on disk and it belongs to the leader's own term. All
entries before it are then committed, too. The leader never commits an entry of an older term by counting
copies (Raft paper, figure 8). So a new leader first appends an empty entry, the *no-op*. A voter refuses a
candidate whose log lacks entries that the voter has. So every later leader has all committed entries (leader
completeness). With three voters, a follower can count the copies itself (`vouching.py`).

**The disk.** A message that promises something leaves after the promise is on disk. This holds for votes, for
requests for votes, and for accepted appends (`ready.py`). Other messages leave at once. A leader sends its
entries while it writes them itself. Its own copy counts when its write is done. One write is in flight at a
time. Everything that arrives during a write goes into the next write.

**Reads** create no log entry. The leader notes its commit index and sends a round of heartbeats. When a
majority has answered, the leader knows that it still led when it noted the index. The read may then run on
any node that has applied this index. One round serves all waiting reads (`read_index.py`). A leader that
hears no majority for an election timeout steps down.

**Leases** (`lease.py`) are optional and make this round unnecessary. Each voter promises, when it answers a
heartbeat, to elect no other leader for a while. Leases rely on clocks that run at about the same speed.

**Failover.** If a follower knows that its leader's process has ended, it does not wait for its election
timeout (`election.py`). Nor does it if the leader is silent for longer than it has announced (`silence.py`).
A leader that shuts down transfers leadership (`transfer.py`): it takes no proposals until its successor has
the whole log, and then tells the successor to start an election.

**Time.** Each entry carries a timestamp of the leader. These timestamps never decrease and never jump, also
when the leader changes or wall clocks are set (`clock.py`).

**Log compaction.** The node removes old entries from its log when its state on disk contains them. The log
keeps the index, term and time of the last removed entry: this is the base of the log (`log.py`). A follower
that needs removed entries gets a snapshot (`progress.py`). A snapshot contains only committed entries, so a
node may install it whoever leads now. A node keeps its own log if that log already contains the last entry of
the snapshot (`follower.install_snapshot`).

**Membership.** The newest configuration in the log says who the members and voters are, even before it is
committed (`configuration.py`). A node with an empty log has no configuration. It votes and accepts entries,
but never campaigns. A change of the voters goes through a joint configuration, in which both the old and the
new voters must agree. New members catch up as learners before they get a vote (`membership.py`).

Read the modules in this order: `message`, `ready`, `log`, `state`, `follower`, `leader`, `election`,
`backoff`, `silence`, `membership`, `transfer`, `lease`, `vouching`, `node`.

**What this package does not do:**

* It does not read clocks, sockets or files. A driver passes in messages, ticks and the time (`node.py`), and
  carries out what `ready.py` describes.
* It does not apply entries, forward proposals to the leader, or recognise a repeated command. `replica/`
  does.
* It does not transfer snapshots. It says which peer needs one, and takes one that has arrived.
* It does not protect against members that lie. `violations.py` refuses messages that no correct node sends,
  but a voter that forges entries or votes can break the cluster.
* It detects a disk that has lost confirmed entries only while the leader to which they were confirmed leads
  (`rollback.py`). `replica/` refuses nodes whose disk is empty or from before their last start, where it can
  tell. Such a host must join again as a new member.
* It allows one membership change at a time, and has no voters without data (witnesses) and no preferred
  leaders.

Sources: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended version, 2014),
cited as "Raft paper"; Ongaro, "Consensus: Bridging Theory and Practice" (2014), cited as "Raft dissertation".
"""
