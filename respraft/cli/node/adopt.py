"""`respraft adopt`: replace the data of a stopped node with that of the files of Redis in its directory.

The node founds a new cluster, as at a first start (`migration/first_start.py`). Nothing is deleted.
"""

import os
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from respraft.bootstrap.facts import is_at_home
from respraft.bootstrap.running_cluster import refuse_if_running
from respraft.cli.node.repair import stored_members
from respraft.cli.output import warn
from respraft.config import Config, ConfigError
from respraft.migration.first_start import end_interrupted, load
from respraft.migration.known_files import KnownFiles
from respraft.migration.redis_files import refuse_running_redis, to_adopt
from respraft.presence import exists, is_dir
from respraft.storage.directory import DataDirectory
from respraft.storage.files import NODE_DATA, File

_NEXT = "Next: start it with `respraft server` and the same file or flags."


def adopt(
    config: Config, confirm: Callable[[str], object], *, even_if_older: bool, even_if_running: bool
) -> str:
    """Return a message for the operator. `confirm` is told what the node gives up, and may raise.

    Raises:
        ConfigError, StartRefused: The files cannot be loaded whole, or a server runs. Nothing was changed.
        StorageFailed, OSError: The disk is full or fails. Another call, or a start, continues.
    """
    data_dir = config.node.data_dir
    if not is_dir(data_dir):
        raise ConfigError(f"{data_dir} does not exist. Give this command the file and the flags of the node")
    _become_owner(data_dir)
    alone = config
    if config.cluster.join and not config.cluster.members:  # A node with data ignores --join.
        alone = replace(config, cluster=replace(config.cluster, join=(), init=True))
    with closing(DataDirectory(data_dir)):
        end_interrupted(data_dir)
        refuse_running_redis(data_dir)
        if (source := to_adopt(alone, even_if_older=even_if_older)) is None:
            return f"The node already has the data of the files in {data_dir}. Nothing was changed.\n{_NEXT}"
        members, was_complete = stored_members(data_dir), bool(KnownFiles(data_dir).complete)
        if not even_if_running:
            refuse_if_running(
                [config], warn, members if len(members) > 1 and is_at_home(config.announced, members) else ()
            )
        if any(exists(data_dir / name) for name in NODE_DATA):
            confirm(f"the node will set its data aside, and serve only that of {source}")
        aside = load(alone, source)
    lines = [f"The node now has the data of {source}."]
    if aside is not None:
        lines.append(
            f"Its former data, with its stored users and search indexes, is in {aside}. Delete that when you "
            "no longer need it."
        )
        if not was_complete:
            lines.append("The node had not saved at its last stop, so its last writes may be only there.")
    if len(members) > 1:
        lines.append("It founds a new cluster. Start the other nodes with empty directories and --join.")
    return "\n".join([*lines, _NEXT])


def _become_owner(data_dir: Path) -> None:
    """The node could not open the files that root has written."""
    owner = next(filter(exists, (data_dir / File.LOG, data_dir))).stat()
    if os.geteuid() == 0 != owner.st_uid:
        os.setgid(owner.st_gid)
        os.setuid(owner.st_uid)
