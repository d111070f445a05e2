"""Finds the scripts of a batch that may publish, without running them. Only their entries need counts.

A script may publish if its code has the word, or if it computes the name of a command and has the word as an
argument, as Redisson's do. So may one whose code this node does not have yet. PUBLISH in RAFT.ONCE or RAFT.IF
needs a count too, because its reply may be stored. A script that may call PUBSUB is found like one that may
publish. Any other script that computes a name gets `UNFORESEEN`.
"""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from respraft.engine.acl.users import AS
from respraft.engine.catalog.definition import Args
from respraft.engine.long.commands import WRAPPERS, innermost
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import is_slow_to_decode
from respraft.engine.scripts.scripting import decode_function, function_key
from respraft.engine.scripts.subscriber_counts import UNFORESEEN, LikelyChannels
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.columns import Columns

NAMES_MAX: Final = 20_000
"""Keys, arguments and literals of the scripts of one batch that are taken for channels."""

KNOWN_BYTES_MAX: Final = 4 << 20
"""Memory for what is known about scripts. Above it, all is forgotten."""

_ITEM_BYTES: Final = 200
_SCRIPTS: Final = frozenset([b"EVAL", b"EVALSHA", b"FCALL", b"EVAL_RO", b"EVALSHA_RO", b"FCALL_RO"])
"""The last three are in the log if their transaction writes."""
_RELEVANT: Final = frozenset([*_SCRIPTS, *WRAPPERS, TRANSACTION, AS, b"FUNCTION"])
_IN_TRANSACTION: Final = re.compile(
    rb"\xc4(?i:[\x04\x07\x0a]eval|[\x05\x08]fcall|\x08function|\x09raft\.once|\x07raft\.if)"
)
"""Finds these arguments in MessagePack."""
_COMPUTED_NAME: Final = re.compile(rb"""call\b(?!\s*\(\s*['"][\w.]+['"]\s*[,)])""")
_LITERAL: Final = re.compile(rb"""(?i)(?:publish|numsub)['"]\s*,\s*['"]([^'"]*)""")
_COUNTED: Final = re.compile(
    rb"""(?i)(?:[=<>+(,]|\b(?:if|elseif|while|until|return|and|or|not))\s*+"""
    rb"""(?:redis|server)\.p?call\s*+\(\s*+['"]s?publish['"]\s*+,\s*+"""
    rb"""(?!(?:(?:KEYS|ARGV)\[\w++\]|'[^']*+'|"[^"]*+")\s*+,)(?:(\w++)\s*+,)?"""
)
"""Finds a PUBLISH in an expression, unless its channel is a key, an argument or a literal. If the channel
is a variable, the group has its name."""
_PUBSUB: Final = re.compile(rb"""['"\[]pubsub['"\]](\s*+,\s*+['"]numsub['"])?""")
"""Each subcommand but NUMSUB needs all subscriptions."""
_ALIAS: Final = re.compile(rb"\b(\w++)\s*+=\s*+(?:KEYS|ARGV)\[\w++\](?!\s*+\.\.)")


class _Code:
    """What the text of a script or a library shows."""

    def __init__(self, text: bytes) -> None:
        lowered = text.lower()
        subcommands = _PUBSUB.findall(lowered) if b"pubsub" in lowered else []
        self.calls_pubsub: Final = bool(subcommands)
        self.lists: Final = not all(subcommands)
        self.publishes: Final = self.calls_pubsub or b"publish" in lowered
        counted = set(_COUNTED.findall(text) if self.publishes else [])
        self.counts_computed: Final = bool(counted) and not counted.issubset(_ALIAS.findall(text))
        self.computes_names: Final = _COMPUTED_NAME.search(text) is not None
        self.literals: Final[list[bytes]] = _LITERAL.findall(text) if self.publishes else []


_UNKNOWN: Final = _Code(b"'pubsub'")


class Publishers:
    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace: Final = keyspace
        self._known: dict[tuple[bytes, bytes], _Code] = {}  # By the command's name and first argument.
        self._known_bytes = 0
        self._library_changes = 0

    def channels_in(self, commands: Sequence[Args]) -> list[bytes] | None:
        """Return the likely channels of the scripts among these writes. None: no script may publish."""
        if type(commands) is Columns and commands.name.upper() not in _RELEVANT:
            return None
        names: list[bytes] = []
        publishes = changes_functions = counts_computed = calls_pubsub = computes_names = False
        for command in commands:
            name = command[2 if command[0] == AS else 0].upper()
            if name not in _RELEVANT or (name == TRANSACTION and not _IN_TRANSACTION.search(command[:2][-1])):
                continue
            if name == TRANSACTION and is_slow_to_decode(command):
                publishes = calls_pubsub = counts_computed = True
                continue
            for args in [command] if command[0] in _SCRIPTS else list(innermost(command)):
                name = args[0].upper()
                if name == b"FUNCTION":
                    changes_functions = True
                elif name in (b"PUBLISH", b"SPUBLISH"):
                    publishes = True
                    names += args[1:2] if len(names) < NAMES_MAX else []
                elif name in _SCRIPTS and len(args) > 2:
                    name = name.removesuffix(b"_RO")
                    code = _UNKNOWN if changes_functions and name == b"FCALL" else self._code(name, args[1])
                    lists = code.lists or (code.computes_names and _names_pubsub(args))
                    computes_names = computes_names or code.computes_names
                    asks = lists or code.calls_pubsub
                    if asks or code.publishes or (code.computes_names and _names_publish(args)):
                        publishes = True
                        calls_pubsub = calls_pubsub or asks
                        counts_computed = counts_computed or code.counts_computed or lists
                        names += code.literals[: NAMES_MAX - len(names)]
                        names += args[3 : 3 + NAMES_MAX - len(names)]
        if not publishes:
            return UNFORESEEN if computes_names else None
        likely = LikelyChannels(names)
        likely.counts_computed, likely.calls_pubsub = counts_computed, calls_pubsub
        return likely

    def _code(self, name: bytes, script: bytes) -> _Code:
        changes = self._keyspace.libraries.changes
        if changes != self._library_changes:
            self._known, self._known_bytes, self._library_changes = {}, 0, changes
        code = self._known.get((name, script))
        if code is None:
            text = self._text(name, script)
            if text is None:
                return _UNKNOWN
            code = self._known[name, script] = _Code(text)
            self._known_bytes += sum([len(each) + _ITEM_BYTES for each in [script, *code.literals]])
            if self._known_bytes > KNOWN_BYTES_MAX:
                self._known, self._known_bytes = {}, 0
        return code

    def _text(self, name: bytes, script: bytes) -> bytes | None:
        """Return the code of a script, or the record of a function's library, which contains its code."""
        if name != b"FCALL":
            return script if name == b"EVAL" else self._keyspace.scripts.get(script.lower())
        libraries = self._keyspace.libraries
        try:
            return libraries.get(decode_function(libraries.get(function_key(script)) or b"")[0])
        except msgspec.DecodeError:
            return None


def _names_pubsub(args: Args) -> bool:
    return any(len(arg) == 6 and arg.lower() == b"pubsub" for arg in args)


def _names_publish(args: Args) -> bool:
    return any(7 <= len(arg) <= 8 and arg.lower().endswith(b"publish") for arg in args)
