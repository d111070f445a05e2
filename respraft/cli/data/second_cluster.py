"""The check of `respraft restore` that needs the restored state."""

import argparse
from collections.abc import Collection

from respraft.backup.restore import Check
from respraft.bootstrap.running_cluster import refuse_beside_members
from respraft.cli.output import warn
from respraft.config import Config
from respraft.storage.state import RocksStateStore


def asking_members(
    arguments: argparse.Namespace,
    config: Config,
    first: Check = lambda _store: None,
    later: Collection[str] = (),
) -> Check:
    """Return a check that ends with asking whether the members in a backup still run."""

    def check(store: RocksStateStore) -> None:
        first(store)
        if not arguments.even_if_running:
            refuse_beside_members(config, warn, store, later)

    return check
