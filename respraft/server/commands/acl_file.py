"""The parser of ACL files and of the `user` lines of a redis.conf: for the start, and for ACL LOAD."""

import re
from collections.abc import Iterator, Sequence

from respraft.commands.internal import USERS_MAX
from respraft.compat import Compat
from respraft.config.text import lines_of
from respraft.engine.acl.rules import User, changed, has_spaces, stored_form
from respraft.resp.errors import ReplyError, quoted


class BadLine(Exception):
    """Its text shows no rule, because any word may be a part of a password. A cause says which one."""


class UserLines:
    """Collects users. All commands must be defined, because a rule may name any."""

    def __init__(self, compat: Compat) -> None:
        self._compat = compat
        self.rules: dict[bytes, tuple[bytes, ...]] = {}
        self.users: dict[bytes, User] = {}

    def read(self, content: bytes) -> Iterator[tuple[int, BadLine]]:
        """Add the users of a file. Yield the wrong lines with their numbers."""
        for number, line in lines_of(content):
            first, *words = line.split()
            try:
                self.add(words if first == b"user" else [])
            except BadLine as error:
                yield number, error

    def add(self, words: Sequence[bytes]) -> None:
        """Add a user, given its name and its rules. Raises BadLine."""
        if not words or has_spaces(words[0]):
            raise BadLine("a line must begin with 'user' and a name")
        name, rules = words[0], tuple(word for word in words[1:] if word != b"alldbs")  # Valkey writes that.
        if name in self.users:
            raise BadLine(f"user '{quoted(name)}' is there twice")
        if len(self.users) >= USERS_MAX:
            raise BadLine(f"at most {USERS_MAX} users are possible")
        try:
            user = changed(User(name, compat=self._compat), rules, known_only=True)
            stored_form(user)
        except ReplyError as error:
            if unknown := re.search(r"modifier '([+-][\w@|.-]+)': Unknown command", error.text):
                raise BadLine(f"a node has no such command or category. Remove {unknown[1]}") from error
            raise BadLine("an ACL rule is not valid. ACL SETUSER with these rules says which") from error
        self.rules[name], self.users[name] = rules, user
