"""ACL rules: the permissions of a user, in the syntax of ACL SETUSER.

A user has a password, and one or more *selectors*. A selector names commands, keys and channels. A command is
allowed if one selector allows it with all of its keys and channels.

A user is stored as text: the rules in their normal form, as ACL LIST shows them. Later releases may have more
commands. They are then a part of the categories, and of `+@all`.

`-@long` forbids long commands. It is no category of commands, because only its work makes a command long. It
holds for the whole user, until `+@long`, `+@all` or `reset`. No other rule forbids long commands.

`stored_form` refuses rules that would not be read back as they are. Old data may have such rules.
`load_user` keeps the passwords of such a user, and those of its permissions that are certain.
"""

import hmac
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial
from hashlib import sha256
from itertools import takewhile
from typing import Final, NamedTuple

from respraft.compat import CURRENT, Compat
from respraft.engine.acl.disclosures import DISCLOSURES, SYNC, Disclosure
from respraft.engine.catalog.definition import INTERNAL, NO_AUTH, WRITE, Args, Definition, defined, keys_of
from respraft.engine.catalog.documentation import OF_MODULES, categories, group, published, published_at
from respraft.engine.catalog.earlier_keys import earlier_key_uses, earlier_sort_options
from respraft.engine.catalog.key_specs import KeyUse, key_uses, uniform_use
from respraft.engine.parsing.glob import PATTERN_BYTES_MAX, PatternMatcher
from respraft.engine.parsing.sort_options import sort_options
from respraft.resp.errors import ReplyError, quoted

CATEGORIES: Final = (
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
)
"""Those of Redis 7.4, in the order of ACL CAT."""

USER_BYTES_MAX: Final = 64 << 10
"""Length of the rules of a user. Every node keeps all of them in memory."""

COMMAND: Final = "command"
KEY: Final = "key"
CHANNEL: Final = "channel"
"""Reasons for a denial, as in ACL LOG."""

_READS: Final = 1
_WRITES: Final = 2
_ALL: Final = "@all"
_LONG: Final = "@long"
_HASH: Final = re.compile("[0-9a-f]{64}")
_SPACES: Final = re.compile(rb"[\s\0]")

_PLAIN: Final = re.compile(rb"[^*?\[\\]+\*?")
_LITERAL_PREFIX: Final = re.compile(rb"(?:[^*?\[\\]|\\.)*\*", re.DOTALL)

_RAFT: Final = "raft"
_NAMED: Final = re.compile(rb"[+-](?!@all\Z)[a-z0-9@|._-]+")
"""A rule about a command or a category, except `@all`."""


def _selector_form(space: bytes) -> bytes:
    """Return an expression for the normal form of a selector, with this expression between its rules."""
    keys = rb"(?:(?:%[RW]~|~(?!\* ))[^ ]*_)*(?:~\*_)?"
    channels = rb"(?:&\*|resetchannels(?:_&[^ ]*)*)"
    commands = rb"_[+-]@all(?:_[+-](?!@all\b)[^ ]+)*"
    return (keys + channels + commands).replace(b"_", space)


_NORMAL_FORM: Final = re.compile(
    rb"(?:on|off)(?: nopass)?(?: (?:skip-)?sanitize-payload)?(?: #[0-9a-f]{64})* %b(?: \(%b\))*"
    % (_selector_form(b" "), _selector_form(rb"(?<!\)) "))
)

_CHANNELS: Final = {
    b"SUBSCRIBE": False,
    b"SSUBSCRIBE": False,
    b"PSUBSCRIBE": True,
    b"PUBLISH": False,
    b"SPUBLISH": False,
}
"""Commands whose arguments are channels, and whether these are patterns."""

_OF_PASSWORDS: Final = (b"nopass", b"resetpass", b"reset")

_WRONG_FORM: Final = "Syntax error"
_UNKNOWN: Final = "Unknown command or category name in ACL"


class Denial(NamedTuple):
    """Why a user may not run a command."""

    reason: str
    """COMMAND, KEY or CHANNEL."""
    object: bytes
    """The command, the key or the channel."""
    option: str = ""
    """The option of SORT that reads keys which the arguments do not name."""


class _Pattern:
    """Keys or channels that a selector allows."""

    def __init__(self, text: bytes, uses: int) -> None:
        self.text: Final = text
        self.uses = uses
        """_READS, _WRITES or both."""
        is_plain = len(text) <= PATTERN_BYTES_MAX and _PLAIN.fullmatch(text) is not None
        self._matcher: Final = None if is_plain else PatternMatcher(text)
        self._prefix: Final = text[:-1] if is_plain and text.endswith(b"*") else None

    def matches(self, key: bytes) -> bool:
        """Most patterns are a name, or a prefix and a star, and need no regular expression."""
        if self._prefix is not None:
            return key.startswith(self._prefix)
        return key == self.text if self._matcher is None else self._matcher.matches(key)


class Selector:
    """Commands, keys and channels that belong together."""

    def __init__(self, compat: Compat) -> None:
        """Allow nothing."""
        self._compat = compat
        self.all_keys = False
        self.all_channels = False
        self.denies_long = False
        self.patterns: list[_Pattern] = []
        self._by_text: dict[bytes, _Pattern] = {}
        self._channels: dict[bytes, _Pattern] = {}
        self._commands = [f"-{_ALL}"]  # In the order in which they apply.
        self._named: set[str] = set()  # What those rules have ever named, with the commands of subcommands.
        self._forbids_none = False
        self._allowed: dict[bytes, bool] = {}  # Cached decisions, by command.
        self._uniform_uses: dict[bytes, int | None] = {}  # The same for `_key_uses`.

    @property
    def all_commands(self) -> bool:
        """Whether every command is allowed."""
        if self._compat.redis_7_4:
            return self._forbids_none
        return self._commands == [f"+{_ALL}"]

    def change(self, rule: bytes) -> None:
        """Apply a rule. Raise ValueError with the reason if that is not possible."""
        token, sign = rule.lower(), rule[:1]
        if token in (b"allkeys", b"~*"):
            self.all_keys, self.patterns, self._by_text = True, [], {}
        elif token == b"resetkeys":
            self.all_keys, self.patterns, self._by_text = False, [], {}
        elif token in (b"allchannels", b"&*"):
            self.all_channels, self._channels = True, {}
        elif token == b"resetchannels":
            self.all_channels, self._channels = False, {}
        elif token in (b"allcommands", b"nocommands"):
            self._change_commands(f"{'+' if token == b'allcommands' else '-'}{_ALL}")
        elif sign in (b"~", b"%"):
            self._add_pattern(rule)
        elif sign == b"&":
            self._add_channel(rule[1:])
        elif sign in (b"+", b"-"):
            self._change_commands(token.decode("latin-1"))
        else:
            raise ValueError(_WRONG_FORM)

    def denial(self, definition: Definition, args: Args) -> Denial | None:
        """Return why a command is not allowed, or None."""
        if not self.allows(definition, args):
            return Denial(COMMAND, definition.full_name.encode())
        if not self.all_keys:
            for key, wanted in self._key_uses(definition, args):
                for pattern in self.patterns:
                    if pattern.uses & wanted == wanted and pattern.matches(key):
                        break
                else:
                    return Denial(KEY, key)
        if not self.all_channels and definition.name in _CHANNELS:
            end = 2 if definition.name in (b"PUBLISH", b"SPUBLISH") else len(args)
            for channel in args[1:end]:
                if not self.allows_channel(channel, is_pattern=_CHANNELS[definition.name]):
                    return Denial(CHANNEL, channel)
        return None

    def denial_of_patterns(self, definition: Definition, args: Args) -> Denial | None:
        """SORT reads keys that its arguments do not name, so it needs a selector that can read all keys."""
        if definition.name not in (b"SORT", b"SORT_RO") or self.reads_all_keys():
            return None
        options = list(sort_options(args)) if self._compat.parses_keys else earlier_sort_options(args)
        for option, values in options:
            if option == b"GET" or (option == b"BY" and b"*" in values[0]):
                return Denial(KEY, values[0], option.decode())
        return None

    def _key_uses(self, definition: Definition, args: Args) -> list[tuple[bytes, int]]:
        """Return each key of a command, with the `_Pattern.uses` that it needs."""
        if definition.name not in self._uniform_uses:
            # PLACE is checked with its transaction. It has no keys, and no key specifications.
            use = KeyUse(b"", ()) if definition.flags & INTERNAL else uniform_use(definition)
            self._uniform_uses[definition.name] = None if use is None else _needed_for(use)
        wanted = self._uniform_uses[definition.name]
        if wanted is None:
            find = key_uses if self._compat.parses_keys else earlier_key_uses
            return [(use.key, _needed_for(use)) for use in find(definition, args)]
        return [(key, wanted) for key in keys_of(definition, args)]

    def allows_channel(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Tell whether a client may listen to a channel or pattern, or publish there."""
        if self.all_channels or channel in self._channels:
            return True
        return not is_pattern and any(pattern.matches(channel) for pattern in self._channels.values())

    def may_read(self, key: bytes) -> bool:
        """Tell whether a key may be read."""
        return self.all_keys or any(
            pattern.uses & _READS and pattern.matches(key) for pattern in self.patterns
        )

    def reads_all_keys(self) -> bool:
        """Tell whether all keys may be read."""
        return self.all_keys or any(
            pattern.text == b"*" and pattern.uses & _READS for pattern in self.patterns
        )

    def allows_prefix(self, prefix: bytes, uses: int) -> bool:
        """Tell whether all keys with a prefix are allowed, by one pattern that is a text and a star."""
        return self.all_keys or any(
            pattern.uses & uses == uses
            and _LITERAL_PREFIX.fullmatch(pattern.text)
            and pattern.matches(prefix)
            for pattern in self.patterns
        )

    def describe(self) -> dict[bytes, bytes]:
        """Return the rules for ACL GETUSER."""
        parts = {b"commands": self._command_rules(), b"keys": self._key_rules()}
        return {
            name: b" ".join(rules) for name, rules in (parts | {b"channels": self._channel_rules()}).items()
        }

    def rules(self) -> list[bytes]:
        """Return the rules in their normal form."""
        reset = [] if self.all_channels else [b"resetchannels"]
        return [*self._key_rules(), *reset, *self._channel_rules(), *self._command_rules()]

    def _key_rules(self) -> list[bytes]:
        rules = [_pattern_text(each) for each in self.patterns]
        # `%RW~*` becomes `~*`, and no pattern may follow that.
        return [b"~*"] if self.all_keys or (b"~*" in rules and self._compat.acl_normal_form) else rules

    def _channel_rules(self) -> list[bytes]:
        return [b"&*"] if self.all_channels else [b"&" + each for each in self._channels]

    def _command_rules(self) -> list[bytes]:
        rules = [*self._commands, f"-{_LONG}"] if self.denies_long else self._commands
        return [rule.encode("latin-1" if self._compat.acl_normal_form else "utf-8") for rule in rules]

    def _add_pattern(self, rule: bytes) -> None:
        if self.all_keys:
            raise ValueError(
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have "
                "any effect. Try 'resetkeys' to start with an empty list of patterns"
            )
        letters, tilde, text = rule[1:].partition(b"~") if rule[:1] == b"%" else (b"RW", b"~", rule[1:])
        uses = {b"R": _READS, b"W": _WRITES, b"RW": _READS | _WRITES, b"WR": _READS | _WRITES}
        if not (tilde or self._compat.redis_7_4) or letters.upper() not in uses or _SPACES.search(text):
            raise ValueError(_WRONG_FORM)
        use = uses[letters.upper()]
        if text in self._by_text:
            self._by_text[text].uses |= use
        else:
            self._by_text[text] = _Pattern(text, use)
            self.patterns.append(self._by_text[text])

    def _add_channel(self, text: bytes) -> None:
        if self.all_channels:
            raise ValueError(
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not "
                "have any effect. Try 'resetchannels' to start with an empty list of channels"
            )
        if _SPACES.search(text):
            raise ValueError(_WRONG_FORM)
        self._channels[text] = _Pattern(text, _READS | _WRITES)

    def _change_commands(self, rule: str) -> None:
        """Append a rule, and remove those that it replaces."""
        self._allowed = {}
        name = rule[1:]
        if not name:
            raise ValueError(_WRONG_FORM)
        if name == _LONG and self._compat.long_commands:
            self.denies_long = rule[0] == "-"
            return
        if name == _ALL:
            self._commands, self._forbids_none = [rule], rule[0] == "+"
            self.denies_long = self.denies_long and rule[0] == "-"
            return
        if name in self._named or "|" in name.partition("|")[2]:
            self._commands = [
                each for each in self._commands if each[1:] != name and not each[1:].startswith(f"{name}|")
            ]
            self._forbids_none = all(each[0] == "+" for each in self._commands)
        self._named.update([name, name.partition("|")[0], "|".join(name.split("|", 2)[:2])])
        if self._compat.redis_7_4:  # ACL LIST shows the rules as they were given.
            self._commands.append(rule)
            self._forbids_none = self._forbids_none and rule[0] == "+"
            return
        command = name.partition("|")[0]
        before = self._commands
        if name[0] != "@" or not self._compat.acl_category_overrides:
            before = [each for each in before if each[1:] == command or each[1] == "@"]
        if before[-1] not in (f"{rule[0]}{_ALL}", f"{rule[0]}{command}"):  # Otherwise it changes nothing.
            self._commands.append(rule)

    def allows(self, definition: Definition, args: Args) -> bool:
        """Tell whether a command is allowed, whatever its keys are."""
        allowed = self._allowed.get(definition.name)
        if allowed is None:
            allowed = bool(definition.flags & NO_AUTH) or self._rules_for(definition)[-1][0] == "+"
            if allowed and definition.name in DISCLOSURES:
                allowed = self._may_disclose(definition, DISCLOSURES[definition.name])
            self._allowed[definition.name] = allowed
        if allowed:
            return True
        place = 2 if definition.name.startswith(b"RAFT|") else 1
        if len(args) <= place or (not self._compat.acl_normal_form and not args[place].isascii()):
            return False
        disclosure = DISCLOSURES.get(definition.name)
        if disclosure is not None and self._rules_for(definition)[-1][0] == "+":
            names = [f"{name}|{args[place].lower().decode('latin-1')}" for name in _spellings(definition)]
            return args[place].upper() in disclosure.harmless or self._names(definition, names)
        first = args[place].lower().decode("latin-1")
        rules = [rule for name in _spellings(definition) if (rule := f"+{name}|{first}") in self._commands]
        if not rules:
            return False
        return not self._compat.acl_category_overrides or self._rules_for(definition, *rules)[-1] in rules

    def _may_disclose(self, definition: Definition, disclosure: Disclosure) -> bool:
        """Tell whether the rules that allow a command are meant to reveal all keys (`disclosures.py`)."""
        return (
            self._names(definition, _spellings(definition))
            or (b"~*" in self._key_rules() and self.allows(SYNC, []))
            or (bool(disclosure.like) and all(self.allows(each, []) for each in disclosure.like))
        )

    def _names(self, definition: Definition, names: Sequence[str]) -> bool:
        """Tell whether a rule allows a command by one of these names, and no later one denies it."""
        wanted = [f"+{name}" for name in names]
        deciding = [rule for rule in self._rules_for(definition, *wanted) if rule[0] == "-" or rule in wanted]
        return bool(deciding) and deciding[-1] in wanted

    def _rules_for(self, definition: Definition, *others: str) -> list[str]:
        """Return the rules about a command, and those of `others` that are there. The last one counts."""
        named = {_ALL, *(f"@{category}" for category in categories(definition, self._compat))}
        for name in _spellings(definition):
            named |= {name, name.partition("|")[0]}
        return [rule for rule in self._commands if rule[1:] in named or rule in others]


class User:
    """A user with all rules. It does not change."""

    def __init__(self, name: bytes, *, compat: Compat = CURRENT) -> None:
        """Begin with a user that may do nothing.

        Args:
            name: The name of the user.
            compat: The switches of the cluster, by which all nodes store and allow the same.
        """
        self.name: Final = name
        self.compat: Final = compat
        self.unreadable = False
        """The stored rules cannot be loaded. The user has those that are certain."""
        self.doubtful: list[Selector] = []
        """The commands that an unreadable user may have been meant to run."""
        self.reset()

    def reset(self) -> None:
        """Forget all rules."""
        self.enabled = False
        self.without_password = False
        """Any password is right."""
        self.passwords: list[str] = []
        """The SHA-256 of each one, in hex."""
        self.payloads = ""
        """Redis has a flag about RESTORE. Here payloads are always checked, so it is only shown."""
        self.selectors = [self.new_selector()]
        """The first one has the rules that stand outside of parentheses."""

    def new_selector(self) -> Selector:
        """Return a selector that allows nothing."""
        return Selector(self.compat)

    @property
    def may_do_all(self) -> bool:
        """Whether nothing is forbidden."""
        if self.unreadable or self.denies_long:
            return False
        return any(each.all_commands and each.all_keys and each.all_channels for each in self.selectors)

    @property
    def denies_long(self) -> bool:
        """Whether a command that reaches a limit for work is refused, and does not run in a worker."""
        return self.selectors[0].denies_long

    @property
    def unreadable_at_old_level(self) -> bool:
        """Whether it is `unreadable` below level 3. Entries then neither repair it, nor check `default`."""
        return self.unreadable and not self.compat.acl_normal_form

    def has_password(self, password: bytes) -> bool:
        """Tell whether a password is right. The comparison takes constant time."""
        given = hash_of(password)
        found = [hmac.compare_digest(given, each) for each in self.passwords]
        return self.enabled and (self.without_password or any(found))

    def denial(self, definition: Definition, args: Args) -> Denial | None:
        """Return why the user may not run a command, or None."""
        if not definition.name:  # An unknown command or a wrong arity: it only returns an error.
            return None
        denials: list[Denial] = []
        for selector in self.selectors:
            denial = selector.denial(definition, args) or selector.denial_of_patterns(definition, args)
            if denial is None:
                return None
            denials.append(denial)
        return max(denials, key=partial(_progress, args))

    def allows_channel(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Tell whether the user may listen to a channel or a pattern."""
        return any(selector.allows_channel(channel, is_pattern=is_pattern) for selector in self.selectors)

    def may_read(self, key: bytes) -> bool:
        """Tell whether the user may read a key with some command."""
        return any(selector.may_read(key) for selector in self.selectors)

    def may_use_prefixes(self, definition: Definition, args: Args, prefixes: Sequence[bytes]) -> bool:
        """Tell whether a command may read all keys with some prefixes. A write must be able to write them."""
        uses = _READS | _WRITES * bool(definition.flags & WRITE)
        return any(
            selector.allows(definition, args) and all(selector.allows_prefix(each, uses) for each in prefixes)
            for selector in self.selectors
        )

    def pattern_count(self) -> int:
        """Return the number of patterns for keys."""
        return sum([len(selector.patterns) for selector in self.selectors])

    def flags(self, payloads: str = "") -> list[str]:
        """Return the flags for ACL GETUSER and ACL LIST. `payloads` stands for a missing flag about them."""
        flags = ["on" if self.enabled else "off"]
        if self.without_password:
            flags.append("nopass")
        payloads = self.payloads or payloads
        return [*flags, payloads] if payloads else flags

    def rules(self, payloads: str = "") -> list[bytes]:
        """Return the rules in their normal form. Each further selector is one rule."""
        first, *others = [selector.rules() for selector in self.selectors]
        tokens = [*self.flags(payloads), *(f"#{password}" for password in self.passwords)]
        return [*map(str.encode, tokens), *first, *(b"(%b)" % b" ".join(other) for other in others)]

    def text(self) -> bytes:
        """Return the rules as one text."""
        return b" ".join(self.rules())


def changed(user: User, rules: Sequence[bytes], *, known_only: bool) -> User:
    """Return a user with more rules.

    Args:
        user: Stays as it is.
        rules: In the order in which they apply.
        known_only: Refuse commands and categories that this release does not know.

    Raises:
        ReplyError: A rule is wrong.
    """
    try:
        new = _parsed(user.name, user.text(), user.compat)
    except ValueError:
        raise unreadable_error(user.name) from None
    for rule in _joined(rules):
        try:
            if known_only:
                _check_names(rule, user.compat)
            _change(new, rule)
        except ValueError as error:
            shown = quoted(rule) if rule[:1] not in (b">", b"<") else "(a password)"
            raise ReplyError("ERR", f"Error in ACL SETUSER modifier '{shown}': {error}") from None
    if len(new.text()) > USER_BYTES_MAX:
        raise ReplyError("ERR", f"the rules of a user may have {USER_BYTES_MAX} bytes at most")
    return new


def with_passwords_of(other: User, user: User) -> User:
    """Return a copy of `user` that logs in like `other`."""
    copied = User(user.name, compat=user.compat)
    copied.enabled, copied.payloads, copied.selectors = user.enabled, user.payloads, user.selectors
    copied.unreadable, copied.doubtful = user.unreadable, user.doubtful
    copied.passwords, copied.without_password = other.passwords, other.without_password
    return copied


def sets_passwords(rules: Sequence[bytes]) -> bool:
    """Tell whether some rules add or remove a password."""
    return any(rule.startswith((b">", b"<", b"#", b"!")) or rule.lower() in _OF_PASSWORDS for rule in rules)


def stored_form(user: User) -> bytes:
    """Return the text that the state keeps of a user.

    Raises:
        ReplyError: Other rules, or none, would be loaded from it.
    """
    text = user.text()
    has_same_rules = is_normal(text) and list(_split(text)) == user.rules()
    if has_same_rules and not load_user(user.name, text, compat=user.compat).unreadable:
        return text
    raise ReplyError(
        "ERR",
        f"the rules of user '{quoted(user.name)}' cannot be stored, because they would be loaded as other "
        "rules. No rule may contain a space, end with ')' inside a selector, or add a pattern to '%RW~*'",
    )


def load_user(name: bytes, text: bytes, *, compat: Compat) -> User:
    """Return the user that `User.text` has described, or one that is `unreadable`."""
    if not compat.acl_normal_form or is_normal(text):
        with suppress(ValueError, ReplyError):
            return _parsed(name, text, compat)
    return _salvaged(name, text, compat)


def unreadable_error(name: bytes) -> ReplyError:
    """Return the error for changing rules that cannot be loaded. Entries below level 3 reply with it."""
    return ReplyError(
        "ERR",
        f"the stored rules of user '{quoted(name)}' cannot be loaded. Repair the user with ACL SETUSER or "
        "ACL DELUSER, or upgrade all nodes",
    )


def is_normal(text: bytes) -> bool:
    """Tell whether stored rules have the normal form. That is much quicker than to load them."""
    return _NORMAL_FORM.fullmatch(text) is not None


def hash_of(password: bytes) -> str:
    """Return what is stored of a password."""
    return sha256(password).hexdigest()


def has_spaces(name: bytes) -> bool:
    """Tell whether a name cannot be that of a user."""
    return _SPACES.search(name) is not None


def categories_at(compat: Compat) -> tuple[str, ...]:
    """Return the categories of a feature level."""
    return (*CATEGORIES, *OF_MODULES) if compat.json_and_search else CATEGORIES


@cache
def all_categories(compat: Compat) -> dict[str, frozenset[str]]:
    """Return the categories of all commands, also of those that respraft refuses."""
    found = {name: frozenset(facts["categories"]) for name, facts in published_at(compat).items()}
    return found | {
        definition.full_name: frozenset(categories(definition))
        for definition in defined()
        if definition.full_name not in found
        and not definition.flags & INTERNAL
        and (compat.json_and_search or group(definition) not in OF_MODULES)
    }


def _spellings(definition: Definition) -> tuple[str, ...]:
    """Return the names that rules may have for a command: `raft|node` and `raft.node` are one command."""
    name = definition.full_name
    if name.startswith((f"{_RAFT}|", f"{_RAFT}.")):
        token = name[len(_RAFT) + 1 :]
        subcommand = f"{_RAFT}|{token}".upper().encode()
        if any(each.name == subcommand for each in defined()):
            return f"{_RAFT}|{token}", f"{_RAFT}.{token}"
    return (name,)


def _parsed(name: bytes, text: bytes, compat: Compat) -> User:
    user = User(name, compat=compat)
    for rule in _split(text):
        _change(user, rule)
    return user


def _salvaged(name: bytes, text: bytes, compat: Compat) -> User:
    """Return a user with the part of unreadable rules that is certain.

    Flags, passwords, keys and channels come first, and contain no spaces. But any token after `+select|0` may
    be the rest of this argument, and a selector may seem to end too early. So from the first such rule on,
    only tokens that forbid something count. `-@all` is no such token: it can only be the first command rule.
    """
    tokens = text.split(b" ")
    certain = list(takewhile(_is_certain, tokens))
    rest = tokens[len(certain) :]
    in_selector = bool(rest) and rest[0][:1] == b"("
    denials = (
        [] if in_selector else [token for token in rest if token[:1] == b"-" and _NAMED.fullmatch(token)]
    )
    user = User(name, compat=compat)
    for token in (*certain, *denials):
        with suppress(ValueError, ReplyError):
            _change(user, token)
    user.unreadable, user.doubtful = True, _commands_in(tokens, compat)
    return user


def _is_certain(token: bytes) -> bool:
    has_argument = token[:1] == b"+" and b"|" in token and token[1:].decode("latin-1") not in published()
    return token[:1] != b"(" and not has_argument


def _commands_in(tokens: list[bytes], compat: Compat) -> list[Selector]:
    """Return selectors with the commands that unreadable rules allow if each token is taken for a rule."""
    selectors: list[Selector] = []
    begins = True
    for token in tokens:
        begins = begins or token[:1] == b"("
        rule = token.rstrip(b")")
        if begins and rule in (b"+@all", b"-@all"):
            selectors.append(Selector(compat))
            selectors[-1].change(rule)
            begins = False
        elif selectors and _NAMED.fullmatch(rule):
            selectors[-1].change(rule)
    return selectors


def _change(user: User, rule: bytes) -> None:
    """Apply a rule to a user that nobody else has. Raise ValueError if that is not possible."""
    token, sign, rest = rule.lower(), rule[:1], rule[1:]
    if not rule:
        return
    if token in (b"on", b"off"):
        user.enabled = token == b"on"
    elif token in (b"sanitize-payload", b"skip-sanitize-payload"):
        user.payloads = token.decode()
    elif token in (b"nopass", b"resetpass"):
        user.without_password, user.passwords = token == b"nopass", []
    elif sign in (b">", b"#"):
        password = hash_of(rest) if sign == b">" else _hash(rest)
        user.without_password = False
        if password not in user.passwords:
            user.passwords.append(password)
    elif sign in (b"<", b"!"):
        password = hash_of(rest) if sign == b"<" else _hash(rest)
        if password not in user.passwords:
            raise ValueError("The password you are trying to remove from the user does not exist")
        user.passwords.remove(password)
    elif sign == b"(" and rule[-1:] == b")":
        selector = user.new_selector()
        for part in rule[1:-1].split():
            selector.change(part)
        if selector.denies_long:
            raise ValueError(f"-{_LONG} holds for the whole user, so it cannot be in a selector")
        user.selectors.append(selector)
    elif token == b"clearselectors":
        del user.selectors[1:]
    elif token == b"reset":
        user.reset()
    else:
        user.selectors[0].change(rule)


def _hash(text: bytes) -> str:
    password = text.decode("latin-1")
    if not _HASH.fullmatch(password):
        raise ValueError(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
            "characters"
        )
    return password


def _check_names(rule: bytes, compat: Compat) -> None:
    """Raise ValueError if a rule names a command or a category that does not exist, or a wrong argument."""
    if rule[:1] == b"(":
        for part in rule[1:-1].split():
            _check_names(part, compat)
    if rule[:1] not in (b"+", b"-"):
        return
    known = all_categories(compat)
    name = rule[1:].decode("latin-1").lower()
    if name in (_LONG, _ALL) or name in known or (name[:1] == "@" and name[1:] in categories_at(compat)):
        return
    if any(each.startswith(f"{name}|") for each in known):  # RAFT and SENTINEL
        return
    command, _, argument = name.rpartition("|")
    if command not in known or rule[:1] == b"-":
        raise ValueError(_UNKNOWN)
    if "|" in command:
        raise ValueError("Allowing first-arg of a subcommand is not supported")
    if not argument:
        raise ValueError(_WRONG_FORM)
    if any(each.startswith(f"{command}|") for each in known):
        raise ValueError(_UNKNOWN)
    if _SPACES.search(rule):
        raise ValueError("A first argument can't contain spaces or null characters")


def _joined(rules: Iterable[bytes]) -> Iterator[bytes]:
    """Join the parts of a selector that came as several arguments."""
    begun: list[bytes] = []
    for rule in rules:
        if not begun and (rule[:1] != b"(" or rule[-1:] == b")"):
            yield rule
            continue
        begun.append(rule)
        if rule[-1:] == b")":
            yield b" ".join(begun)
            begun = []
    if begun:
        raise ReplyError("ERR", f"Unmatched parenthesis in acl selector starting at '{quoted(begun[0])}'.")


def _split(text: bytes) -> Iterator[bytes]:
    """Return the rules of a normal form."""
    return _joined(text.split(b" "))


def _progress(args: Args, denial: Denial) -> tuple[int, int]:
    """Return how much of a command was allowed."""
    place = args.index(denial.object) if denial.object in args else 0
    return (COMMAND, KEY, CHANNEL).index(denial.reason), place


def _needed_for(use: KeyUse) -> int:
    return _READS * use.reads | _WRITES * use.writes


def _pattern_text(pattern: _Pattern) -> bytes:
    signs = {_READS: b"%R~", _WRITES: b"%W~"}
    return signs.get(pattern.uses, b"~") + pattern.text
