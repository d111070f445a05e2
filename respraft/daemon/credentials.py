"""Reads certificates, secrets and the password file again at SIGHUP, and reports an outdated password."""

import asyncio
import logging
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from respraft.config import ConfigError
from respraft.config.outside import OutsidePath
from respraft.config.secrets import read_secret
from respraft.node.node import ConsensusNode
from respraft.presence import is_file
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.server.commands.views import ServerView
from respraft.status.durations import Duration
from respraft.status.node_view import NodeView

LOOK_S: Final = 2.0

_KEY: Final = "client.requirepass_file"

_log: Final = logging.getLogger("respraft.server")


class Credentials(Service):
    name = "credentials"

    def __init__(self, node: ConsensusNode[Any], server: ServerView, on_password: Callable[[], None]) -> None:
        self._node = node
        self._on_password = on_password
        self._server = server
        self._name = node.config.client.requirepass_file
        self._outside = OutsidePath(f"{_KEY} ({self._name})")
        self._differs = False
        self._outdated = Duration(time.monotonic)
        self._sighup = asyncio.Event()

    def start(self, jobs: Jobs) -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, self._sighup.set)
        jobs.run(self._reload_at_sighup)
        if self._name:
            jobs.repeat(LOOK_S, self._compare)

    async def stop(self) -> None:
        asyncio.get_running_loop().remove_signal_handler(signal.SIGHUP)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)

    def in_view(self, view: NodeView) -> NodeView:
        is_outdated = self._differs and self._server.accounts.has_configured_password
        return view.amended(old_password_ms=self._outdated.look(holds=is_outdated))

    async def _compare(self) -> None:
        """An unusable file has no other password."""
        found = None
        with suppress(ConfigError, OSError):
            found = await self._outside.call(self._peek)
        self._differs = found not in (None, self._node.config.client.requirepass)

    async def _reload_at_sighup(self) -> None:
        """Connections that have logged in stay."""
        while await self._sighup.wait():
            self._sighup.clear()
            _log.info("SIGHUP: reading certificates and secrets again. Other settings need a restart")
            self._node.read_credentials(forced=True)
            await self._reload_password()

    async def _reload_password(self) -> None:
        """Use the password that the file has now."""
        node, name = self._node, self._name
        if not name:
            return
        try:
            password = await self._outside.call(self._read)
        except ConfigError as error:
            _log.error("%s. The old password stays in use", error)
        except OSError as error:
            _log.error("%s: %s cannot be read: %s. The old password stays in use", _KEY, name, error.strerror)
        else:
            client = replace(node.config.client, requirepass=password)
            node.config = replace(node.config, client=client)
            self._server.accounts.use_password(password)
            self._on_password()
            self._differs = False

    def _read(self) -> str:
        return read_secret(_KEY, Path(self._name))

    def _peek(self) -> str | None:
        """Leave a pipe alone: reading would block, or take its content."""
        return self._read() if is_file(Path(self._name)) else None
