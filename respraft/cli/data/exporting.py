"""Writes the data of a cluster, of a backup or of a point in time as an RDB file."""

import argparse
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import BinaryIO

from respraft.backup import download
from respraft.backup.group_set import read_set
from respraft.backup.places import Place
from respraft.backup.points import time_text
from respraft.backup.restore import open_state, unpack
from respraft.cli.connect import is_sharded
from respraft.cli.data.paused_moves import paused_moves
from respraft.cli.data.sources import Source, backup_in, planned, replayed, source_of, target_of
from respraft.cli.output import warn
from respraft.cli.progress import counted, shown
from respraft.migration.export import Exported, export_groups
from respraft.net.client import Server
from respraft.rdb.versions import REDIS_8_8
from respraft.storage.state_directory import StateDirectories


def write_rdb(
    states: Callable[[Path], Iterator[Path]], file: BinaryIO, directory: Path | None, newest: int = REDIS_8_8
) -> Exported:
    """`states` writes the state of each group to a scratch directory, which is made in `directory`."""
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="respraft-export-", dir=directory))
        stores = [stack.enter_context(closing(open_state(path))) for path in list(states(Path(scratch)))]
        with counted("Exporting keys", None) as advance:
            exported = export_groups(stores, file, advance, newest)
    if exported.libraries_differ:
        warn(
            "the groups have different function libraries. Only those of the first group with slots are taken"
        )
    return exported


def live_states(
    servers: Sequence[Server], bytes_per_second: int, scratch: Path, *, one_group: bool = False
) -> Iterator[Path]:
    """Yield the states of the first server's cluster. The others may be nodes of other groups."""

    def fetch(server: Server) -> Path:
        directories = _new_directories(scratch)
        with (
            download.opened(server, bytes_per_second=bytes_per_second) as snapshot,
            shown(f"Reading {server.address}", snapshot.manifest.size) as advance,
        ):
            return directories.path(snapshot.save(directories, advance))

    if one_group or not is_sharded(servers[0]):
        yield fetch(servers[0])
        return
    with paused_moves(servers) as pause:
        yield from [fetch(group.server) for group in pause.groups.values()]
        pause.confirm()


def saved_states(
    place: Place, arguments: argparse.Namespace, tell: Callable[[str], object], scratch: Path
) -> Iterator[Path]:
    """Yield the states that `restore` would give."""
    source = source_of(place, arguments)
    if source is Source.SCHEDULED:
        target = target_of(arguments, tell)
        states = replayed(planned(place, target), scratch, unpacked=True)
        as_of = time_text(min(state.unix_ms for state in states), target.zone)
        tell(f"Read the data of cluster {states[0].history.cluster_id!r} as of {as_of}.")
        yield from [state.path for state in states]
        return
    for part in read_set(place).parts if source is Source.GROUPS else [None]:
        directories = _new_directories(scratch)
        with backup_in(place, f"Reading {part.file if part else place}", part) as (backup, advance):
            path = directories.path(unpack(backup, directories, advance))
            if part is not None:
                with closing(open_state(path)) as store:
                    part.check(store)
        yield path


def _new_directories(scratch: Path) -> StateDirectories:
    return StateDirectories(Path(tempfile.mkdtemp(dir=scratch)))
