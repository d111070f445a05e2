"""Unauthenticated clients: who must log in, and the low limits until then.

If the user `default` has a password (`client.requirepass`, or ACL SETUSER), a new client can only log in. If
it has none, the node serves only clients on its own host, unless `client.trust_network` is set. Other clients
get an error and are closed.
"""

from collections.abc import Callable
from typing import Final

from respraft.config import KIB, ClientConfig, is_loopback
from respraft.engine.catalog.definition import NO_AUTH, Args, Definition
from respraft.engine.catalog.table import CommandTable
from respraft.resp.errors import ReplyError, not_authenticated
from respraft.resp.requests import RequestLimits
from respraft.server.clients.auth import Accounts

LIMITS: Final = RequestLimits(
    arguments_max=10,
    bulk_bytes_max=16 * KIB,
    inline_bytes_max=16 * KIB,
    header_bytes_max=64,
    authenticated=False,
)
"""Limits for a client that has not sent the password. The first two are the same as in Redis."""

INPUT_BYTES_MAX: Final = 20 * KIB
"""Maximum size of all commands of a client that has not sent the password. The longest argument fits. Ten
thousand clients that send this much and then stop take 200 MB."""

OUTPUT_BYTES_MAX: Final = KIB
"""Maximum size of the replies that a client without the password has not read, as in Redis."""

COMMANDS_MAX: Final = 100
"""Maximum number of commands before the password. Client libraries need one or two. The limit makes floods of
commands cheaper for the node, and slows down an attacker who tries passwords."""

DENIED_COMMANDS_MAX: Final = 4
"""Maximum number of commands if the node has no password, so that the client can never log in. redis-py
ignores the replies to its first two commands (CLIENT SETINFO). The third reply shows the reason to the
user."""


class LoginCheck:
    """The rules of one node. While a client has not logged in, `check` replaces the check of the command
    table."""

    def __init__(self, config: ClientConfig, table: Callable[[], CommandTable], accounts: Accounts) -> None:
        """Take the rules from `config` and `accounts`. `table` returns the commands of the server."""
        self._table = table
        self._accounts = accounts
        self._trusts_network = config.trust_network

    @property
    def commands_max(self) -> int:
        """The connection is closed after this many commands."""
        return DENIED_COMMANDS_MAX if self._accounts.is_open else COMMANDS_MAX

    @property
    def complaint(self) -> str:
        """What to log when a client is refused; "" if clients can log in."""
        text = "refused: without a password this node serves only its own machine. Set client.requirepass"
        return text if self._accounts.is_open else ""

    def applies_to(self, host: str) -> bool:
        """Return whether a client that connects from `host` must log in first, or is refused."""
        return not self._accounts.is_open or not (self._trusts_network or is_loopback(host))

    def check(self, args: Args) -> Definition | ReplyError:
        """Return the definition of a command that may run without the password, or the error that refuses
        it."""
        if self._accounts.is_open:
            return ReplyError(
                "DENIED",
                "this node has no password, so it serves only clients on its own machine. To serve others, "
                "set client.requirepass in the configuration of every node and start it again. Or set "
                "client.trust_network = true, which lets everybody read, change and delete everything.",
            )
        definition = self._table().check(args)
        if isinstance(definition, ReplyError) or definition.flags & NO_AUTH:
            return definition
        return not_authenticated()


def host_of(address: str) -> str:
    """Return the host of a client's address, without brackets."""
    return address.rpartition(":")[0].strip("[]")


def address_text(address: object) -> str:
    """Return host:port of a socket's address."""
    if isinstance(address, tuple) and len(address) >= 2:
        host, port = address[0], address[1]
        return f"[{host}]:{port}" if ":" in str(host) else f"{host}:{port}"
    return str(address or "")
