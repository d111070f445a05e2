"""How the groups of a sharded cluster agree on the owners of slots, without I/O.

Each group is a Raft cluster, and has its own copy of the *map* in its replicated state
(`keyspace/shard_map.py`). The map has an owner and an *epoch* for each slot, and a *card* for each group: its
nodes, its *origin* and a version. No log orders the changes of all groups. What a map says of other groups
may be old, which costs a client a redirection.

Two kinds of coroutines change the maps, through the commands of `commands/shards.py` and `commands/moves.py`:

* The leader of each group runs `directory` and `mover`. They await only a `directory.GroupAccess`.
* `respraft shard` runs the *procedures*: `membership`, `plans`, `repair`, `resume` and `addresses`. They
  await only a `tool.Tool`. A procedure stores nothing of its own. It may be killed at any await, and is then
  repeated.

**Invariants.** A procedure asserts its part before it sends a map (`owners.assert_whole`, `membership.add`,
`repair._assert_follows`). What no single program sees is checked in `tests/simulation/`.

1. **A map is whole.** Each slot is in one range, each owner has a card, and group 1 is never removed.
2. **At most one group serves a slot.** A group gains slots in three ways: when the cluster is formed, from an
   owner that has logged GIVE, or in a repair. News from another group never gives it any.
3. **Epochs and versions rise.** Each change of an owner raises the epoch, so of two claims the higher one is
   newer. A restore abandons a history that nobody may remember. So a repair takes both from the clock.
4. **A group joins and leaves without slots,** and leaves only when no move needs it.
5. **A group with another origin serves nothing.** `restore` and `recover` change the origin, because the
   group may have given slots away since. Only a repair puts the new origin into the maps.
6. **A repair loses no write of a working group.** A slot that is served stays with a group that serves it.
   Each other slot goes to the group with its newest keys. The repair tells every group, while no move can
   end, and tells the restored ones last.
7. **A group's own disk is no proof that it owns a slot.** After a restart, it waits for all others, and
   stops when one knows better (`ownership.py`).

**What this package does not do:**

* It does not keep invariant 2 for an outdated group that has no evidence of it, and that the others cannot
  reach. `docs/recovery-reference.md` lists these cases.
* It does not order two repairs that run at the same time.
* It does not bring back what was written after a backup.
"""
