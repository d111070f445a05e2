"""Keeps a proxy up to date with what another node needs to continue a connection, besides its bytes."""

import msgspec

from respraft.engine.catalog.definition import Args, Definition
from respraft.proxy import wire
from respraft.resp.replies import RESP3
from respraft.server.clients.tracking import CHANNEL
from respraft.server.commands.views import ClientView
from respraft.server.connections import carried_state
from respraft.server.connections.carried_state import State, capture, decode_state, is_administrative
from respraft.server.connections.interface import Owner
from respraft.server.connections.link import Link


class Continuity:
    def __init__(self, server: Owner, link: Link) -> None:
        hello = link.hello
        self.state: State = decode_state(hello.state) if hello.state else State(is_logged_in=hello.is_open)
        """As of the last checkpoint."""
        self.may_have_changed = True
        self.administers = False
        """The present command must not run again."""
        self.names: list[tuple[wire.Name, bool]] = []
        """Changes of subscriptions since the last checkpoint."""
        self.subscribes = False
        self.has_missed = False
        """A message came while the connection was closing."""
        self.caches: bool = bool(self.state.tracking) and self.state.protocol == RESP3
        """The client relies on invalidations."""
        self._server = server
        self._link = link
        self._is_too_large = False
        self._is_bound = False  # It gets messages that only this node has.
        self._cursor: wire.Cursor | None = None

    @property
    def is_awaited(self) -> bool:
        """Whether the proxy expects frames even if all commands are answered."""
        return self.subscribes or self.caches or self._is_bound or self._is_too_large

    def runs_local(self, client: ClientView, definition: Definition) -> None:
        """Note that a local command begins, which does not block."""
        self.may_have_changed = True
        self._is_bound |= definition.name == b"RAFT.WATCH"
        if not self.administers and is_administrative(self._server, client, definition):
            self.administers = True
            self._link.checkpoint(self._link.answered)

    def note_login(self, is_logged_in: bool) -> None:
        """Correct the proxy's guess whether this node asks for a login."""
        if is_logged_in != self.state.is_logged_in:
            self._amend(msgspec.structs.replace(self.state, is_logged_in=is_logged_in))

    def replace_command(self, args: Args) -> None:
        """Let another node run this in place of the present command."""
        self._amend(msgspec.structs.replace(self.state, instead=args))

    def capture(self, client: ClientView) -> None:
        """Add the changes to a new checkpoint."""
        server, link = self._server, self._link
        password = server.accounts.passwords[client]
        state = capture(client, self.state, password, link.answered)
        if state != self.state:
            self._carry(state)
            if client.authenticated:
                server.proxies.trust(link.hello.proxy)
        self.may_have_changed = (
            client.transaction is not None or client.reply_mode == "skip" or state.is_caching
        )
        self._is_bound = client in server.monitors or client in server.pubsub.change_feed
        tracking = client.tracking
        self.caches = tracking is not None and client.protocol == RESP3
        gets_redirected = client in server.subscriptions.channels.by_name.get(CHANNEL, ())
        if gets_redirected or (tracking is not None and tracking.redirect):
            self._is_bound = self.caches = True
        if self.names:
            link.news().names += self.names
            self.names.clear()
            self.subscribes = server.subscriptions.has(client)

    def has_new_cursor(self, client: ClientView) -> bool:
        return self.subscribes and self._server.subscriptions.cursor_of(client) != self._cursor

    def describe(self, client: ClientView, holds_messages: bool) -> None:
        """Say in the next frame whether another node could continue (rule 6), and with which message."""
        link = self._link
        if self.caches:
            link.flags |= wire.CACHES
        if self.administers or self._is_bound or self._is_too_large or self.names:
            link.flags |= wire.FRAGILE
        elif self.subscribes:
            is_exact = not (self.has_missed or holds_messages)
            cursor = self._server.subscriptions.cursor_of(client) if is_exact else None
            if cursor is None:
                link.flags |= wire.FRAGILE
            elif cursor != self._cursor:
                link.news().cursor = cursor
            self._cursor = cursor

    def _amend(self, state: State) -> None:
        self.may_have_changed = True
        self._carry(state)
        self._link.checkpoint(self._link.answered)

    def _carry(self, state: State) -> None:
        self.state, encoded = state, wire.encode(state)
        self._is_too_large = len(encoded) > carried_state.STATE_BYTES_MAX
        self._link.news().state = wire.encode(State(user=state.user)) if self._is_too_large else encoded
