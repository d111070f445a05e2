"""The modules that mypyc compiles if `build_backend.py` asks for it, and the step that adds the manual. The
rest of the build is in pyproject.toml.

The list has the modules that work for each command or batch. Their source is the same in both cases. These
modules cannot be compiled (tests/project/test_build.py checks that):

* Modules that define msgspec structs, because mypyc ignores the options of such a class (tags, `array_like`).
  It also drops the types of the items from a field such as `list[Watched]`, which a decoder would need.
* Modules whose classes are the base of an interpreted class, unless they allow that (`respraft/native.py`).

A command must have the same result on compiled and on interpreted nodes, and mypyc has bugs: version 2.4
raises SystemError for a slice of bytes that ends before it begins. So only the most used commands are
compiled, and tests/unit/commands/test_compiled.py compares both builds on each of them.

mypyc turns a generator expression into a list. So a compiled module must not return one over rows: it would
read and charge all of them, and a compiled node would differ from an interpreted one. It also turns
an integer into a float to compare it with a `float`, which rounds above 2^53. With `int | float` it does not.

In a function with a closure, mypyc 2.5 can release a variable that it has not set, as for
`... or ctx.budget.is_nested` in SCAN. The C compiler reports "may be used uninitialized". Never silence that.
"""

import os
import runpy
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from setuptools import setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

MANUAL: Final = runpy.run_path(str(Path(__file__).parent / "respraft/manual.py"))

COMPILERS_MAX: Final = 16
"""Each takes up to 300 MB."""

BUNDLE_BYTES: Final = 3 << 19
"""So much C is compiled as one file. Each file costs the parsing of a megabyte of headers."""

FLAGS: Final = ("-Wno-misleading-indentation", "-fvisibility=hidden", "-fno-plt")
"""GCC is slow to look at the indentation of long files. The others spare each call a jump through a table."""

RELEASE_FLAGS: Final = ("-O2", "-flto=auto")
"""For RESPRAFT_COMPILE=release. docs/performance.md has their gain, and their cost."""

DRAFT_FLAGS: Final = ("-Og",)
"""For RESPRAFT_COMPILE=draft. The C code is the same, and GCC needs a third less time. -O0 would be faster
still, but does not report "may be used uninitialized"."""

MODULES: Final = (
    "respraft/byte_strings.py",
    "respraft/checksum.py",
    "respraft/commands/bits.py",
    "respraft/commands/eval.py",
    "respraft/commands/expiry.py",
    "respraft/commands/hashes.py",
    "respraft/commands/lists.py",
    "respraft/commands/sorted_set_ranges.py",
    "respraft/commands/sorted_sets.py",
    "respraft/commands/stream_ids.py",
    "respraft/commands/streams.py",
    "respraft/commands/string_series.py",
    "respraft/commands/strings.py",
    "respraft/commands/types/data_type.py",
    "respraft/commands/types/json.py",
    "respraft/commands/types/of_redis.py",
    "respraft/commands/types/stream_dump.py",
    "respraft/commands/types/table.py",
    "respraft/compat.py",
    "respraft/costs.py",
    "respraft/engine/access.py",
    "respraft/engine/acl/rules.py",
    "respraft/engine/acl/users.py",
    "respraft/engine/blocking.py",
    "respraft/engine/budget.py",
    "respraft/engine/calls.py",
    "respraft/engine/catalog/definition.py",
    "respraft/engine/catalog/table.py",
    "respraft/engine/charges.py",
    "respraft/engine/command_stats.py",
    "respraft/engine/context.py",
    "respraft/engine/disk_full.py",
    "respraft/engine/effects.py",
    "respraft/engine/executor.py",
    "respraft/engine/foresight.py",
    "respraft/engine/key_scan.py",
    "respraft/engine/key_stats.py",
    "respraft/engine/ledger.py",
    "respraft/engine/multi.py",
    "respraft/engine/outcomes.py",
    "respraft/engine/parsing/arguments.py",
    "respraft/engine/parsing/numbers.py",
    "respraft/engine/ready_keys.py",
    "respraft/engine/resolver.py",
    "respraft/engine/revisions.py",
    "respraft/engine/scripts/publishers.py",
    "respraft/engine/scripts/scripting.py",
    "respraft/engine/slot_check.py",
    "respraft/engine/served_machine.py",
    "respraft/engine/state_machine.py",
    "respraft/keyspace/cache.py",
    "respraft/keyspace/command_clock.py",
    "respraft/keyspace/connection_records.py",
    "respraft/keyspace/database.py",
    "respraft/keyspace/deletions.py",
    "respraft/keyspace/flusher.py",
    "respraft/keyspace/generations.py",
    "respraft/keyspace/imports.py",
    "respraft/keyspace/keyspace.py",
    "respraft/keyspace/removals.py",
    "respraft/keyspace/revision_clock.py",
    "respraft/keyspace/rows/budget.py",
    "respraft/keyspace/rows/cursors.py",
    "respraft/keyspace/rows/ordered_map.py",
    "respraft/keyspace/rows/rank_index.py",
    "respraft/keyspace/rows/ranks.py",
    "respraft/keyspace/rows/record.py",
    "respraft/keyspace/rows/row_cache.py",
    "respraft/keyspace/rows/sorted_keys.py",
    "respraft/keyspace/rows/write_buffer.py",
    "respraft/keyspace/script_cache.py",
    "respraft/keyspace/settings.py",
    "respraft/keyspace/slots.py",
    "respraft/keyspace/system_tables.py",
    "respraft/keyspace/types/collection.py",
    "respraft/keyspace/types/hash_expiry.py",
    "respraft/keyspace/types/hashes.py",
    "respraft/keyspace/types/insertion_order.py",
    "respraft/keyspace/types/intset.py",
    "respraft/keyspace/types/list_chunks.py",
    "respraft/keyspace/types/lists.py",
    "respraft/keyspace/types/member_rows.py",
    "respraft/keyspace/types/packed_pairs.py",
    "respraft/keyspace/types/packed_scores.py",
    "respraft/keyspace/types/sets.py",
    "respraft/keyspace/types/sorted_sets.py",
    "respraft/keyspace/types/stream_groups.py",
    "respraft/keyspace/types/stream_nodes.py",
    "respraft/keyspace/types/stream_queues.py",
    "respraft/keyspace/types/stream_spans.py",
    "respraft/keyspace/types/streams.py",
    "respraft/keyspace/types/strings.py",
    "respraft/keyspace/unix_time.py",
    "respraft/lua/interpreter.py",
    "respraft/lua/state.py",
    "respraft/lua/strings.py",
    "respraft/lua/values.py",
    "respraft/migration/export.py",
    "respraft/migration/large_keys.py",
    "respraft/migration/local_state.py",
    "respraft/migration/summaries.py",
    "respraft/node/driver.py",
    "respraft/node/log_writer.py",
    "respraft/node/replies.py",
    "respraft/peer/codec.py",
    "respraft/peer/fragments.py",
    "respraft/peer/group_link.py",
    "respraft/peer/identify.py",
    "respraft/peer/link.py",
    "respraft/peer/network.py",
    "respraft/peer/snapshot_link.py",
    "respraft/peer/task_link.py",
    "respraft/proxy/frames.py",
    "respraft/raft/backoff.py",
    "respraft/raft/clock.py",
    "respraft/raft/election.py",
    "respraft/raft/follower.py",
    "respraft/raft/leader.py",
    "respraft/raft/lease.py",
    "respraft/raft/log.py",
    "respraft/raft/node.py",
    "respraft/raft/progress.py",
    "respraft/raft/quorum.py",
    "respraft/raft/read_index.py",
    "respraft/raft/ready.py",
    "respraft/raft/silence.py",
    "respraft/raft/state.py",
    "respraft/raft/transfer.py",
    "respraft/raft/violations.py",
    "respraft/raft/vouching.py",
    "respraft/rdb/aof.py",
    "respraft/rdb/file_format.py",
    "respraft/rdb/file_reader.py",
    "respraft/rdb/file_writer.py",
    "respraft/rdb/listpack.py",
    "respraft/rdb/primitives.py",
    "respraft/rdb/streams.py",
    "respraft/rdb/values.py",
    "respraft/rdb/versions.py",
    "respraft/replica/admission.py",
    "respraft/replica/answer.py",
    "respraft/replica/applier.py",
    "respraft/replica/bad_entries/ruling_log.py",
    "respraft/replica/bad_entries/suspects.py",
    "respraft/replica/batch.py",
    "respraft/replica/bundle.py",
    "respraft/replica/columns.py",
    "respraft/replica/compaction.py",
    "respraft/replica/fingerprints.py",
    "respraft/replica/forwarding.py",
    "respraft/replica/gate.py",
    "respraft/replica/group_commit.py",
    "respraft/replica/health.py",
    "respraft/replica/leader.py",
    "respraft/replica/leader_transfer.py",
    "respraft/replica/lookahead.py",
    "respraft/replica/membership/addresses.py",
    "respraft/replica/membership/membership.py",
    "respraft/replica/payload.py",
    "respraft/replica/proposer.py",
    "respraft/replica/reads/catch_up.py",
    "respraft/replica/reads/long_reads.py",
    "respraft/replica/reads/read_barrier.py",
    "respraft/replica/reads/reads.py",
    "respraft/replica/reads/reservations.py",
    "respraft/replica/replica.py",
    "respraft/replica/sample.py",
    "respraft/replica/session.py",
    "respraft/replica/snapshots.py",
    "respraft/replica/state_machine.py",
    "respraft/replica/turn.py",
    "respraft/replica/wall_offset.py",
    "respraft/replica/window.py",
    "respraft/resp/doubles.py",
    "respraft/resp/replies.py",
    "respraft/resp/requests.py",
    "respraft/server/clients/blocked_client.py",
    "respraft/server/clients/blocking.py",
    "respraft/server/clients/multi.py",
    "respraft/server/clients/wait_queues.py",
    "respraft/server/clients/waiting.py",
    "respraft/server/clients/watch.py",
    "respraft/server/commands/dispatch.py",
    "respraft/server/commands/multi.py",
    "respraft/server/connections/connection.py",
    "respraft/server/connections/continuity.py",
    "respraft/server/connections/ending.py",
    "respraft/server/connections/framed.py",
    "respraft/server/connections/heartbeat.py",
    "respraft/server/connections/link.py",
    "respraft/server/connections/parking.py",
    "respraft/server/connections/pending.py",
    "respraft/server/connections/pipeline.py",
    "respraft/server/connections/proxied.py",
    "respraft/server/connections/registry.py",
    "respraft/server/connections/socket.py",
    "respraft/server/connections/upstream.py",
    "respraft/runtime/deferred.py",
    "respraft/runtime/effect_queue.py",
    "respraft/runtime/hangs.py",
    "respraft/runtime/scheduler.py",
    "respraft/server/gateway.py",
    "respraft/status/errorstats.py",
    "respraft/server/stats/slowlog.py",
    "respraft/storage/disk_waits.py",
    "respraft/storage/key_ranges.py",
    "respraft/storage/log.py",
    "respraft/storage/log_head.py",
    "respraft/storage/log_mark.py",
    "respraft/storage/log_record.py",
    "respraft/storage/read_ahead.py",
    "respraft/storage/state.py",
    "respraft/storage/state_load.py",
    "respraft/storage/state_thread.py",
    "respraft/storage/state_walk.py",
    "respraft/watchdog/activity.py",
    "respraft/watchdog/underway.py",
)


def extensions() -> list[Any]:
    """Return the modules to compile. Without RESPRAFT_COMPILE_IN there are none."""
    directory = os.environ.get("RESPRAFT_COMPILE_IN")
    if not directory:
        return []
    from mypyc.build import mypycify

    # `make lint` checks the types strictly. Here the dependencies may be missing.
    options = ("--config-file=", "--ignore-missing-imports", "--follow-imports=silent")
    options += (f"--cache-dir={os.devnull}",)  # It would replace the cache of `make lint`.
    layout = ("--namespace-packages", "--explicit-package-bases")
    # One C file for each module. A single file would take three times the processor time, on one core.
    extensions: list[Any] = mypycify(
        [*options, *layout, *MODULES], opt_level="1", debug_level="0", multi_file=True, target_dir=directory
    )
    library = extensions[0]  # The others only import it.
    library.sources = bundled(library.sources, Path(directory))
    library.extra_compile_args = [*library.extra_compile_args, *FLAGS]
    if os.environ.get("RESPRAFT_COMPILE") == "release":
        library.extra_compile_args = library.extra_link_args = [*library.extra_compile_args, *RELEASE_FLAGS]
    elif os.environ.get("RESPRAFT_COMPILE") == "draft":
        library.extra_compile_args = [*library.extra_compile_args, *DRAFT_FLAGS]
    return extensions


def bundled(sources: list[str], directory: Path) -> list[str]:
    """Return fewer C files, which include those of the modules."""
    modules = [Path(source) for source in sources if Path(source).name.startswith("__native_respraft")]
    bundles: dict[Path, str] = {}
    size = BUNDLE_BYTES
    for module in modules:
        size += module.stat().st_size
        if size > BUNDLE_BYTES:
            bundle, size = directory / f"bundle_{len(bundles)}.c", module.stat().st_size
        bundles[bundle] = bundles.get(bundle, "") + f'#include "{module.name}"\n'
    for bundle, text in bundles.items():
        bundle.write_text(text)
    return [*map(str, bundles), *[source for source in sources if Path(source) not in modules]]


class BuildOnAllCores(build_ext):
    """setuptools builds several extensions at once, but not the C files of one extension."""

    def build_extensions(self) -> None:
        compile_files = self.compiler.compile
        cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        self.parallel = min(cores, COMPILERS_MAX)
        with ThreadPoolExecutor(self.parallel) as compilers:

            def compile_each(sources: list[str], **options: Any) -> list[str]:
                made = compilers.map(lambda source: compile_files([source], **options), sources)
                return [name for names in made for name in names]

            self.compiler.compile = compile_each
            super().build_extensions()


class BuildWithManual(build_py):
    """The manual is outside the package's directory, where `package-data` does not reach."""

    def get_source_files(self) -> list[str]:
        """Return the files for the sdist."""
        return [*super().get_source_files(), *MANUAL["names"]()]

    def run(self) -> None:
        super().run()
        if self.editable_mode:
            return
        for name in MANUAL["names"]():
            copy = Path(self.build_lib, MANUAL["INSTALLED"], name)
            copy.parent.mkdir(parents=True, exist_ok=True)
            self.copy_file(name, str(copy))


if __name__ == "__main__":
    setup(ext_modules=extensions(), cmdclass={"build_ext": BuildOnAllCores, "build_py": BuildWithManual})
