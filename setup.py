"""The modules that mypyc compiles if `build_backend.py` asks for it. The rest of the build is in
pyproject.toml.

The list has the modules that work for each command or batch. Their source is the same in both cases. These
modules cannot be compiled (tests/unit/test_build.py checks the first two):

* Modules that define msgspec structs, because mypyc ignores the options of such a class (tags, `array_like`).
* Modules whose classes are the base of an interpreted class.
* Modules with the functions of commands. They must have the same result on every node, and mypyc has bugs:
  version 2.4 raises SystemError for a slice of bytes that ends before it begins, which GETRANGE used.

mypyc turns a generator expression into a list. So a compiled module must not return one over rows: it would
read and charge all of them, and a compiled node would differ from an interpreted one.
"""

import os
from typing import Any, Final

from setuptools import setup

MODULES: Final = (
    "respraft/activity.py",
    "respraft/columns.py",
    "respraft/commands/calls.py",
    "respraft/commands/charges.py",
    "respraft/commands/context.py",
    "respraft/commands/effects.py",
    "respraft/commands/execution.py",
    "respraft/commands/finding.py",
    "respraft/commands/key_walk.py",
    "respraft/commands/large.py",
    "respraft/commands/list_ends.py",
    "respraft/commands/lookups.py",
    "respraft/commands/machine.py",
    "respraft/commands/definition.py",
    "respraft/commands/meter.py",
    "respraft/commands/passing.py",
    "respraft/commands/scripting.py",
    "respraft/commands/stream_ids.py",
    "respraft/commands/string_batches.py",
    "respraft/commands/table.py",
    "respraft/commands/users.py",
    "respraft/commands/waits.py",
    "respraft/keyspace/budget.py",
    "respraft/keyspace/changes.py",
    "respraft/keyspace/chunks.py",
    "respraft/keyspace/counts.py",
    "respraft/keyspace/database.py",
    "respraft/keyspace/elements.py",
    "respraft/keyspace/field_deadlines.py",
    "respraft/keyspace/generations.py",
    "respraft/keyspace/hashes.py",
    "respraft/keyspace/integers.py",
    "respraft/keyspace/key_order.py",
    "respraft/keyspace/keyspace.py",
    "respraft/keyspace/lists.py",
    "respraft/keyspace/packed.py",
    "respraft/keyspace/ranks.py",
    "respraft/keyspace/record.py",
    "respraft/keyspace/removals.py",
    "respraft/keyspace/rows.py",
    "respraft/keyspace/scores.py",
    "respraft/keyspace/scripts.py",
    "respraft/keyspace/sets.py",
    "respraft/keyspace/settings.py",
    "respraft/keyspace/sorted_sets.py",
    "respraft/keyspace/stream_groups.py",
    "respraft/keyspace/stream_nodes.py",
    "respraft/keyspace/streams.py",
    "respraft/keyspace/strings.py",
    "respraft/keyspace/value.py",
    "respraft/node/driver.py",
    "respraft/node/log_writer.py",
    "respraft/peer/codec.py",
    "respraft/peer/fragments.py",
    "respraft/peer/link.py",
    "respraft/peer/identify.py",
    "respraft/peer/network.py",
    "respraft/peer/snapshot_link.py",
    "respraft/raft/clock.py",
    "respraft/raft/election.py",
    "respraft/raft/electorate.py",
    "respraft/raft/follower.py",
    "respraft/raft/leader.py",
    "respraft/raft/lease.py",
    "respraft/raft/log.py",
    "respraft/raft/node.py",
    "respraft/raft/progress.py",
    "respraft/raft/read_index.py",
    "respraft/raft/state.py",
    "respraft/raft/transfer.py",
    "respraft/raft/violations.py",
    "respraft/replica/admission.py",
    "respraft/replica/applier.py",
    "respraft/replica/barrier.py",
    "respraft/replica/batch.py",
    "respraft/replica/command_group.py",
    "respraft/replica/compaction.py",
    "respraft/replica/fingerprints.py",
    "respraft/replica/forwarding.py",
    "respraft/replica/gathering.py",
    "respraft/replica/handover.py",
    "respraft/replica/leading.py",
    "respraft/replica/membership.py",
    "respraft/replica/origin.py",
    "respraft/replica/payload.py",
    "respraft/replica/reading.py",
    "respraft/replica/replica.py",
    "respraft/replica/snapshots.py",
    "respraft/resp/replies.py",
    "respraft/resp/requests.py",
    "respraft/scripts/interpreter.py",
    "respraft/scripts/state.py",
    "respraft/server/client_socket.py",
    "respraft/server/clients.py",
    "respraft/server/connections.py",
    "respraft/server/deferred.py",
    "respraft/server/effects.py",
    "respraft/server/error_counts.py",
    "respraft/server/pushes.py",
    "respraft/server/request_queue.py",
    "respraft/server/server.py",
    "respraft/server/slow_log.py",
    "respraft/server/transaction.py",
    "respraft/server/turns.py",
    "respraft/server/waiter.py",
    "respraft/server/waiting.py",
    "respraft/server/whole_transactions.py",
    "respraft/storage/log.py",
    "respraft/storage/log_head.py",
    "respraft/storage/log_record.py",
    "respraft/storage/mark.py",
    "respraft/storage/state.py",
    "respraft/storage/state_thread.py",
)


def extensions() -> list[Any]:
    """Return the modules to compile. Without RESPRAFT_COMPILE_IN there are none."""
    directory = os.environ.get("RESPRAFT_COMPILE_IN")
    if directory is None:
        return []
    from mypyc.build import mypycify

    # `make lint` checks the types strictly. Here the dependencies may be missing.
    options = ("--config-file=", "--ignore-missing-imports", "--follow-imports=silent")
    layout = ("--namespace-packages", "--explicit-package-bases")
    extensions: list[Any] = mypycify(
        [*options, *layout, *MODULES], opt_level="1", debug_level="0", target_dir=directory
    )
    return extensions


if __name__ == "__main__":
    setup(ext_modules=extensions())
