"""What a connection waits for before its next command runs. It waits for one thing at a time."""

from typing import TypeAlias

from respraft.engine.acl.rules import User
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import Command
from respraft.server.commands.views import Ask


class Submitted:
    """The replies to a bundle."""

    __slots__ = ("ask", "bundle", "commands", "reads", "replies_due", "sent", "user")

    def __init__(
        self, bundle: Bundle, commands: int, user: User, sent: list[Command] | None, ask: Ask | None
    ) -> None:
        self.bundle = bundle
        self.commands = commands
        """How many of the client's commands the scheduler counts as in flight."""
        self.user = user
        """For whom the bundle was checked. If the client has another object by now, the rules have
        changed."""
        self.sent = sent
        """What the bundle was made of, if a command may be held."""
        self.ask = ask
        """The local command that has made the bundle, and gets the replies."""
        # The replica removes commands from the bundle when they have run.
        self.replies_due = bundle.count
        self.reads = bundle.reads


class Awaited:
    """The `Deferred` of a local command, such as BLPOP or WAIT."""

    __slots__ = ("ask",)

    def __init__(self, ask: Ask | None) -> None:
        self.ask = ask
        """Gets the result. None: the result is the reply."""


class PutBack:
    """A move, an index build, the place of a subscription, or the end of a parking (`parking.py`)."""

    __slots__ = ("commands",)

    def __init__(self, commands: list[Command]) -> None:
        self.commands = commands
        """Run after it, in front of the queue."""


class Invalidations:
    """The invalidation messages of this turn, which leave together with a reply."""

    __slots__ = ()


Pending: TypeAlias = Submitted | Awaited | PutBack | Invalidations
