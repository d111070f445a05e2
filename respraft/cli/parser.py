"""The argument parser of all subcommands. Unlike plain argparse, its errors repeat no password."""

import argparse
import os
import re
import sys
from collections.abc import Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, Final, NoReturn

from respraft.cli.output import print_failure
from respraft.config.buckets import is_in_bucket
from respraft.exit_codes import EXIT_WRONG
from respraft.logs import printable

_REPEATED_VALUE: Final = re.compile(
    r"(invalid \w+ value|ignored explicit argument):? .*|(ambiguous option: [^=\s]+)=.*(?= could match)",
    re.DOTALL,
)
_CHOICE: Final = re.compile(r"(?<=invalid choice: ).*(?= \(choose from)", re.DOTALL)

STANDARD_STREAM: Final = "-"


class Parser(argparse.ArgumentParser):
    """A parser whose errors show only words that cannot be a password."""

    _words: Sequence[str] = ()

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse, and keep the words for errors."""
        self._words = list(sys.argv[1:] if args is None else args)
        split = self.get_default("split_directives")  # argparse cannot read the flags of redis-server.
        if split is None:
            return super().parse_known_args(self._words, namespace)
        directives, others = split(self._words, self._option_string_actions)
        arguments, unknown = super().parse_known_args(others, namespace)
        arguments.directives, arguments.has_redis_flags = directives, others != self._words
        return arguments, unknown

    def error(self, message: str) -> NoReturn:
        """Exit with the usage and a message."""
        start, unrecognized, rest = message.partition("unrecognized arguments: ")
        if unrecognized:
            words = [word for word in self._words if f" {word} " in f" {rest} "]
            message = start + unrecognized + " ".join(map(self._shown, words))
        else:
            choices = {repr(word): repr(self._shown(word)) for word in self._words}
            message = _CHOICE.sub(lambda found: choices.get(found[0], "'...'"), message)
            message = _REPEATED_VALUE.sub(lambda found: found[1] or found[2], message)
        if "--json" in self._words:
            print_failure(message, EXIT_WRONG)
        super().error(printable(message))

    def _shown(self, word: str) -> str:
        """Return what an error may show of a word. Any word behind an option may be a part of a password."""
        if option := re.match(r"--[\w-]*|-\w", word):
            return option[0]
        if url := re.fullmatch(r"(\w+://).*(@[\w.:\[\]-]+)", word, re.DOTALL):
            return f"{url[1]}...{url[2]}"
        is_plain = word in takewhile(lambda each: not each.startswith("-"), self._words)
        return word if is_plain and "@" not in word and ":/" not in word else "..."


def place_name(text: str) -> Path | str:
    """Convert an argument that names a file, or a place in object storage."""
    return text if is_in_bucket(text) else file_name(text)


def file_name(text: str) -> Path:
    """Convert an argument that names a file. It refuses a URL, whose password later errors would show."""
    if re.match(r"\w+:/", text):
        raise argparse.ArgumentTypeError("this must be a file, not a URL")
    return Path(os.path.expanduser(text))  # noqa: PTH111 (It raises no error.)
