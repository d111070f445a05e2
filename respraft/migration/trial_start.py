"""Tries the first start for `server --check`, while Redis may still serve. Its directory is only read."""

import errno
import logging
import os
import shutil
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Final

from respraft.backup.new_cluster import founder
from respraft.config import MIB, Config, ConfigError, parse_address
from respraft.migration.first_start import build
from respraft.migration.redis_files import RedisFiles, is_first_start
from respraft.net.listener import bound_sockets
from respraft.net.resolver import RESOLVER
from respraft.node.preflight import foreign_addresses, naming_address
from respraft.storage.interface import StartRefused, StorageFailed

SCRATCH: Final = "/var/tmp"
"""/tmp is often in memory, which Redis needs."""

SPARE_BYTES_MAX: Final = 1 << 30
"""A trial leaves so much of its disk free, or half of what it has found. Redis may write to the same disk."""

COPIES: Final = 2
"""Of the state. One is needed only during compactions."""

_log: Final = logging.getLogger("respraft.server")


def try_load(config: Config, source: Path) -> None:
    """Load the files of Redis into a temporary state. Raises ConfigError if the start would fail."""
    founder(config)
    data_dir, began_s = config.node.data_dir, time.monotonic()
    free = shutil.disk_usage(data_dir).free
    place = os.environ.get("TMPDIR") or (SCRATCH if os.access(SCRATCH, os.W_OK) else "/tmp")
    try:
        with tempfile.TemporaryDirectory(prefix="respraft-check-", dir=place) as scratch:
            state, spare = Path(scratch, "state"), min(SPARE_BYTES_MAX, shutil.disk_usage(place).free // 2)
            keys = build(config, source, state, partial(_keep_free, place, spare))
            size = sum([file.stat().st_size for file in state.iterdir()])
    except StartRefused as error:
        raise ConfigError(str(error)) from error
    except (StorageFailed, OSError) as error:
        raise ConfigError(
            f"cannot try the load of {source} in {place}: {error}. Set TMPDIR to a directory with room for "
            "two copies of the data. Nothing was changed"
        ) from error
    if free < (needed := COPIES * size + config.storage.free_bytes_min):
        raise ConfigError(
            f"{data_dir} has {free // MIB} MiB free, but the node needs {needed // MIB + 1} MiB, for two "
            "copies of the data and storage.free_bytes_min. Make room. Nothing was changed"
        )
    _log.info("a trial load took %.1f s. Keys: %d", time.monotonic() - began_s, keys)


def unsaved(config: Config, source: Path | None) -> str:
    """Return a warning if a first start that loads `source` may lack data that Redis has, or ""."""
    cluster, storage = config.cluster, config.storage
    stop = "Redis must save first: stop it with SHUTDOWN SAVE"
    if source is None:
        if not (config.redis.has_file and is_first_start(config)) or cluster.join or len(cluster.members) > 1:
            return ""
        save = "BGREWRITEAOF" if storage.appendonly == "yes" else "BGSAVE"
        return (
            f"{config.node.data_dir.absolute()} has no file of Redis to load, so the node would start empty. "
            f"If Redis has data, it must save first: send {save}, and check again. If that does not help, "
            "compare this directory with CONFIG GET dir"
        )
    if source != RedisFiles.of(config).rdb or config.redis.saves_on.get("SIGTERM", bool(storage.save)):
        return ""
    return f"with these settings, Redis does not save when it stops, so {source} may be outdated. {stop}"


def check_addresses(config: Config) -> None:
    """Raise ConfigError unless the node can listen. Redis and its Sentinel still have the client ports."""
    if foreign := foreign_addresses(config):
        raise ConfigError(foreign[0])
    for key, address in config.listeners.items():
        if not key.startswith("client."):
            host, port = parse_address(address)
            with naming_address(key, address):
                for trial in bound_sockets(RESOLVER.resolve_at_start(host), port):
                    trial.close()


def _keep_free(place: str, spare_bytes: int) -> None:
    if shutil.disk_usage(place).free < spare_bytes:
        raise OSError(errno.ENOSPC, "its disk is nearly full")
