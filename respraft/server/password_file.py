"""Reloads `client.requirepass_file` on request, and notices when it has changed without one."""

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from respraft.config import ConfigError
from respraft.config.outside import OutsidePath
from respraft.config.secrets import read_password
from respraft.node.node import ConsensusNode
from respraft.server.commands.views import ServerView
from respraft.status.durations import Duration

LOOK_S: Final = 2.0

_KEY: Final = "client.requirepass_file"

_log: Final = logging.getLogger("respraft.server")


class PasswordFile:
    def __init__(self, node: ConsensusNode[Any], server: ServerView) -> None:
        self._node = node
        self._server = server
        self._name = node.config.client.requirepass_file
        self._outside = OutsidePath(f"{_KEY} ({self._name})")
        self._differs = False
        self._outdated = Duration(time.monotonic)

    async def run(self) -> None:
        """Keep comparing, until the task is cancelled. An unusable file has no other password."""
        while self._name:
            await asyncio.sleep(LOOK_S)
            found = None
            with suppress(ConfigError, OSError):
                found = await self._outside.call(self._peek)
            self._differs = found not in (None, self._node.config.client.requirepass)

    def outdated_ms(self) -> int:
        """Return how long the node has accepted a password that the file no longer has, or 0."""
        return self._outdated.look(holds=self._differs and self._server.accounts.has_configured_password)

    async def reload(self) -> None:
        """Use the password that the file has now."""
        node, name = self._node, self._name
        if not name:
            return
        try:
            password, raw = await self._outside.call(self._read)
        except ConfigError as error:
            _log.error("%s. The old password stays in use", error)
        except OSError as error:
            _log.error("%s: %s cannot be read: %s. The old password stays in use", _KEY, name, error.strerror)
        else:
            client = replace(node.config.client, requirepass=password)
            node.config = replace(node.config, client=client, raw_password=raw)
            self._server.accounts.use_password(password, raw)
            self._differs = False

    def _read(self) -> tuple[str, str]:
        return read_password(_KEY, Path(self._name))

    def _peek(self) -> str | None:
        """Leave a pipe alone: reading would block, or take its content."""
        return self._read()[0] if Path(self._name).is_file() else None
