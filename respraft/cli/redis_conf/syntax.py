"""Find the directives in a redis.conf, in the files that it includes, and on a command line."""

import glob
import os
import re
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from respraft.cli.parser import STANDARD_STREAM
from respraft.cli.redis_conf.table import SEVERAL_VALUES, rule_of, usual_name
from respraft.config import KIB, MIB, ConfigError
from respraft.config.file import content_of
from respraft.config.text import lines_of
from respraft.resp.requests import split_inline

INCLUDE_DEPTH_MAX: Final = 16
INCLUDES_MAX: Final = 1000
"""Included files, and patterns that match none."""
INCLUDED_BYTES_MAX: Final = 4 * MIB
LINE_BYTES_MAX: Final = 64 * KIB

SHARED_FLAGS: Final = (
    *("--bind", "--dir", "--port", "--requirepass", "--tls-key-file", "--unixsocket", "--unixsocketperm"),
)
"""Flags that a node has in common with redis-server. They alone make no command line one of Redis."""

_TOML_OR_YAML: Final = re.compile(rb"""[\["'`{-]|[\w.-]+(\s*=|:)|\w+\s*\.\s*["'\w]+\s*=""")
_ADDRESS: Final = re.compile(r"-?([\d.]{7,}|[\da-fA-F]*:[\w:.%*]+|\*|localhost)")
_LIKE_FLAG: Final = re.compile(r"-(?![\d.]*$)\S+")
"""A value that argparse would refuse."""
_FLAG: Final = re.compile(r"--([\w.-]+)(?:([=\s])(.*))?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Directive:
    written: str
    """Its name in lower case."""
    values: tuple[str, ...] = field(repr=False)
    origin: str
    """The file or the flag."""
    line: int = 0
    """0 for a flag."""
    problem: str = ""
    """Why it cannot be read."""

    @property
    def name(self) -> str:
        return usual_name(self.written)

    @property
    def value(self) -> str:
        return " ".join(self.values)


def is_redis_conf(path: Path, content: bytes, *, may_be_empty: bool = False) -> bool:
    """Tell a redis.conf from TOML by its content. If it has no settings, the name decides."""
    lines = [line for _, line in lines_of(content)]
    if not lines:
        return bool((may_be_empty or content.strip()) and re.fullmatch(r"(redis|valkey).*\.conf", path.name))
    if _TOML_OR_YAML.match(lines[0]):
        return False
    names = (_text(line.split()[0]).lower() for line in lines if not _TOML_OR_YAML.match(line))
    return path.suffix == ".conf" or any(map(rule_of, names))


def of_file(origin: str, content: bytes) -> Iterator[Directive]:
    """Yield the directives of one file."""
    for number, line in lines_of(content):
        yield _of_line(line, origin, number)


def _of_line(line: bytes, origin: str, number: int) -> Directive:
    if len(line) > LINE_BYTES_MAX:
        return Directive("", (), origin, number, f"the line has more than {LINE_BYTES_MAX} bytes")
    words = split_inline(line)
    if not words:
        return Directive("", (), origin, number, "a quote is not closed, or no space follows it")
    if any(b"\0" in word for word in (line, *words)):
        return Directive("", (), origin, number, "the line has a NUL byte. Remove it")
    return Directive(_text(words[0].lower()), tuple(map(_text, words[1:])), origin, number)


def _text(word: bytes) -> str:
    return word.decode("utf-8", "surrogateescape")


def as_bytes(word: str) -> bytes:
    return word.encode("utf-8", "surrogateescape")


def of_flags(
    words: Sequence[str], own: Collection[str], *, takes_file: bool = False
) -> tuple[list[Directive], list[str]]:
    """Return the flags of redis-server on a command line, and the other words.

    `own` are the flags of the subcommand. A command line that it can read alone stays whole.
    With `takes_file`, its only other argument is a file. So any other word is a value, perhaps of a password.
    """
    found, others, left, is_of_redis = [], [], deque(words), False
    while left and left[0] != "--":
        word = left.popleft()
        flag = _FLAG.fullmatch(word)
        written, origin = (flag[1].lower(), f"--{flag[1]}") if flag else ("", "")
        if flag is None or rule_of(written) is None or (origin in own and origin not in SHARED_FLAGS):
            others.append(word)
            continue
        is_line = flag[2] not in (None, "=")  # "--maxmemory 1gb" in one word.
        start = _of_line(as_bytes(word[2:] if is_line else written), origin, 0)
        values = [flag[3]] if flag[2] == "=" else list(start.values)
        if left and not values and _is_first_value(left[0], start.name, own):
            values.append(left.popleft())
            is_of_redis |= bool(_LIKE_FLAG.fullmatch(values[0]))
        while left and _is_further_value(left[0], start.name, takes_file=takes_file):
            values.append(left.popleft())
        found.append(Directive(written, tuple(values), origin, problem=start.problem))
        is_of_redis |= is_line or origin not in own or (written == "bind" and " " in found[-1].value)
    return (found, [*others, *left]) if is_of_redis else (found, list(words))


def _is_first_value(word: str, name: str, own: Collection[str]) -> bool:
    """As in Redis 7, it may look like a flag, except after those that can stand alone."""
    return word.partition("=")[0] not in own and not (name in ("save", "sentinel") and word.startswith("--"))


def _is_further_value(word: str, name: str, *, takes_file: bool) -> bool:
    if word.startswith(("--", "-c", "-h", "-v") if name != "user" else "--") or word == STANDARD_STREAM:
        return False
    if name in SEVERAL_VALUES and name != "bind":
        return True
    if os.path.lexists(os.path.expanduser(word)):  # noqa: PTH111 (It raises no error.)
        return False
    return takes_file or (name == "bind" and bool(_ADDRESS.fullmatch(word)))


class Includes:
    """Follows `include`, and `dir`: Redis changes its working directory at each such line."""

    def __init__(self) -> None:
        self.directory = Path()
        self._count = 0
        self._bytes = 0

    def expanded(self, directives: Iterable[Directive], within: tuple[str, ...] = ()) -> Iterator[Directive]:
        """Yield the directives, with the content of the files in place of each `include`."""
        for each in directives:
            if each.name == "dir" and len(each.values) == 1:
                self.directory = self.path(each.value)
            if each.name != "include" or len(each.values) != 1:
                yield each
                continue
            try:
                for path in self._matches(each.value):
                    content = self._read(path, within)
                    yield from self.expanded(of_file(str(path), content), (*within, os.path.realpath(path)))
            except ConfigError as error:
                yield Directive(each.written, (), each.origin, each.line, str(error))

    def path(self, name: str) -> Path:
        return self.directory / os.path.expanduser(name)  # noqa: PTH111 (It raises no error.)

    def _matches(self, pattern: str) -> list[Path]:
        names = [pattern]
        if self._count < INCLUDES_MAX and re.search(r"[*?[]", pattern):
            try:
                names = sorted(glob.glob(pattern.replace("[^", "[!"), root_dir=self.directory))  # noqa: PTH207
            except RecursionError:
                raise ConfigError("the pattern has too many parts") from None
        self._count += len(names) or 1
        if self._count > INCLUDES_MAX:
            raise ConfigError(f"at most {INCLUDES_MAX} files can be included")
        return [self.path(name) for name in names]

    def _read(self, path: Path, within: tuple[str, ...]) -> bytes:
        if os.path.realpath(path) in within:
            raise ConfigError(f"{path} includes itself")
        if len(within) >= INCLUDE_DEPTH_MAX:
            raise ConfigError(f"files can be nested only {INCLUDE_DEPTH_MAX} deep")
        try:
            content = content_of(path)
        except ConfigError as error:
            raise ConfigError(f"{path} {error}") from None
        self._bytes += len(content)
        if self._bytes > INCLUDED_BYTES_MAX:
            raise ConfigError(f"the included files have more than {INCLUDED_BYTES_MAX} bytes")
        return content
