"""What a change of node does not preserve, by design (docs/proxy.md), with the reasons.

No test is left out for these. They go through the proxy too, but its node stays meanwhile.
"""

import re
from typing import Any, Final

UNTIL_ANSWERED: Final = (
    # An unanswered administrative command closes its connection, also inside EXEC.
    "ACL (SETUSER|DELUSER|LOG|LOAD|SAVE)",
    "CLIENT (UNBLOCK|UNPAUSE)",
    "CONFIG SET",
    "(SCRIPT|FUNCTION) KILL",
    "REPLICAOF|BGSAVE|SHUTDOWN",
)
"""Patterns of commands."""

UNTIL_CLOSED: Final = (
    # Only one node has these messages, so the connection is closed with it.
    "MONITOR",
    # A move adds invalidations. Keyspace events are compared on a steady node.
    r"CLIENT TRACKING ON|P?SUBSCRIBE __key\S*",
    # A pause and statistics belong to one node.
    "CLIENT PAUSE|CONFIG RESETSTAT|SLOWLOG RESET",
)
"""Patterns of commands that bind their connection to its node."""

CONVERSATIONS: Final = (
    # The next node checks the login and the queued commands again, and closes what it refuses.
    "access: the password of the default user",
    "access: a user is switched off, and gets another password",
    "a command that is forbidden between MULTI and EXEC gets the reason",
    # HELLO inside EXEC counts as administrative: the stored replies would have the wrong protocol.
    "access: HELLO in a transaction",
    "the protocol changes in a pipeline and in a transaction",
    # Blocked clients queue up anew, in any order.
    "those who have waited longest are served first",
    "one element wakes one client",
    "XREADGROUP",
    "several keys that change at once",
    # A blocked command is checked anew, and fails if its key has another type or is forbidden by then.
    "another type does not wake",
    "XREAD and a stream that disappears",
    "waiting for several keys, one of which gets another type",
    "BLMOVE keeps waiting if a pipeline gives its source another type",
    "access: a client that waits may lose the right to its key",
    # EXEC may return nil although no watched key has changed.
    "WATCH of an absent key that SWAPDB brings and takes away",
)
"""Titles in `tests/integration/wire/`."""


def without_subscribers(conversation: list[str], line: str, reply: Any) -> Any:
    """Take out of a reply who subscribes. A subscriber that moves may be missing, or count twice."""
    publishes = line.endswith(" EXEC") and any(" SUBSCRIBE " in each for each in conversation)
    if re.match(r"\S+ S?PUBLISH ", line) or publishes:
        return re.sub(r"\d+", "N", repr(reply))
    return type(reply) if re.match(r"\S+ PUBSUB (SHARD)?(NUM|CHANNELS)", line) else reply
