"""What applications rely on and replication does not carry: ACL users, notifications and eviction."""

import re
from typing import Any, Final

from respraft.migration.commands import Command
from respraft.migration.router import Router
from respraft.migration.source import Source, refusal
from respraft.migration.target import Target
from respraft.net.client import ServerError, ServerRefused, text_of

EVENTS: Final = "notify-keyspace-events"

_USERS: Final = "ACL users"
_DEFAULT: Final = b"default"
_OPEN: Final = frozenset(b"on nopass ~* &* +@all".split())
"""The rules of `default` in a new server."""

_WITHOUT_EFFECT: Final = re.compile(rb" (alldbs|(skip-)?sanitize-payload)(?= |$)")


class Settings:
    """All methods raise ServerFailed if a server does not work."""

    def __init__(self, source: Source, *, must_read: bool) -> None:
        """Read the settings of all masters. With `must_read`, one that does not tell them is an error."""
        self._users: dict[bytes, set[tuple[bytes, ...]]] = {}  # The masters may differ.
        self._events: set[str] = set()
        self._unread: dict[str, None] = {}
        for shard in source.shards:
            for what, args in ((_USERS, ("ACL", "LIST")), (EVENTS, ("CONFIG", "GET", EVENTS))):
                reply = source.ask(shard.server, *args)
                if isinstance(reply, ServerError):
                    if must_read:
                        raise refusal(shard.server, args, reply)
                    self._unread[what] = None
                elif what == EVENTS:
                    self._events |= _flags(reply)
                else:
                    for name, rules in _users(reply).items():
                        self._users.setdefault(name, set()).add(rules)

    def copy(self, target: Target | Router, own_user: str) -> list[str]:
        """Copy the settings, and return what was copied. What the cluster refuses becomes an omission.

        The users `default` and `own_user` stay as they are: the nodes and the import log in with them.
        """
        changes: list[tuple[str, bytes, Command]] = []
        for name, (rules, *others) in list(self._users.items()):
            if name in (_DEFAULT, own_user.encode("utf-8", "surrogateescape")):
                continue
            del self._users[name]
            if others:
                target.omissions.add("ACL user", None, name, "the masters have different rules for it")
            else:
                changes.append(("ACL user", name, [b"ACL", b"SETUSER", name, b"reset", *rules]))
        if self._events:
            flags = "".join(sorted(self._events | _flags(_ask_events(target))))
            changes.append(("setting", EVENTS.encode(), [b"CONFIG", b"SET", EVENTS.encode(), flags.encode()]))
            self._events = set()
        copied = []
        for kind, name, command in changes:
            reply, dropped = target.ask(command), []
            while (rule := _idle_rule(reply)) in command[4:]:
                dropped.append(text_of(rule))
                command[4:] = [each for each in command[4:] if each != rule]
                reply = target.ask(command)
            if not isinstance(reply, ServerError):
                target.parts[0].is_touched = True
                without = f", without its rules for unknown commands: {' '.join(dropped)}" if dropped else ""
                copied.append(f"the {kind} {text_of(name)}{without}")
            elif str(reply).startswith("NOPERM"):
                raise ServerRefused(
                    f"the cluster refuses the {kind} {text_of(name)}: {reply}. --copy-settings needs the "
                    "permissions +acl|setuser and +config|set"
                )
            else:
                target.omissions.add(kind, None, name, str(reply))
        return copied

    def left(self, target: Target | Router, *, has_copied: bool) -> list[str]:
        """Return a warning for each setting of the source that the cluster lacks."""
        present, warnings = _users(target.ask([b"ACL", b"LIST"])), []
        names = [
            text_of(name)
            for name, all_rules in self._users.items()
            if any(set(rules) != set(present.get(name, ())) for rules in all_rules)
            and not (name == _DEFAULT and all(set(rules) == _OPEN for rules in all_rules))
        ]
        if names:
            remedy = "Set their rules with ACL SETUSER"
            if not has_copied and names != ["default"]:
                remedy = "--copy-settings copies them, except `default` and the user of the import"
            warnings.append(f"ACL users of the source that are not copied: {', '.join(names)}. {remedy}")
        if self._events - _flags(_ask_events(target)):
            flags = "".join(sorted(self._events))
            warnings.append(
                f"the source has {EVENTS} {flags}, and the cluster has not. --copy-settings sets it"
            )
        if self._unread:
            unread = " and ".join(self._unread)
            warnings.append(f"the source does not tell its {unread}. Set what you need in the cluster")
        return warnings


def evictions(source: Source) -> list[str]:
    """Return a warning for each master that evicts keys. Hosted services forbid CONFIG, so INFO tells."""
    warnings = []
    for shard in source.shards:
        info = source.memory(shard.server)
        limit, policy = info.get("maxmemory", "unknown"), info.get("maxmemory_policy", "noeviction")
        if limit != "0" and policy != "noeviction":
            warnings.append(
                f"{shard.server.address} evicts keys (maxmemory {limit}, maxmemory-policy {policy}). "
                "respraft never does: it refuses writes when its disk is full. Give cached keys a TTL"
            )
    return warnings


def lacks_standalone(target: Target | Router) -> bool:
    """Tell whether the node of the import could have `client.standalone`, and has not."""
    return isinstance(target, Target) and "respraft_standalone:0" in text_of(target.ask([b"INFO", b"server"]))


def _idle_rule(reply: Any) -> bytes | None:
    """Return a rule that was refused and has no effect here. An unknown category may have one."""
    found = re.search(r"modifier '(\+\S+|-[^@\s]+)': Unknown command", str(reply))
    return found[1].encode() if found else None


def _ask_events(target: Target | Router) -> Any:
    return target.ask([b"CONFIG", b"GET", EVENTS.encode()])


def _flags(reply: Any) -> set[str]:
    return set(text_of(reply[1])) if isinstance(reply, list) and reply else set()


def _users(reply: Any) -> dict[bytes, tuple[bytes, ...]]:
    """Return the rules in a reply of ACL LIST, by user. They have only the hashes of passwords."""
    users = {}
    for line in reply if isinstance(reply, list) else ():
        name = line.split(b" ")[1]
        rules = _WITHOUT_EFFECT.sub(b"", line[len(b"user " + name) :]).split()
        if not any(rule.startswith((b"&", b"resetchannels")) for rule in rules):
            rules.append(b"&*")  # Redis 6.0 has no rules for channels.
        users[name] = tuple(rules)
    return users
