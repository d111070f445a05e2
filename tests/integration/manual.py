"""Reads the examples of the manual, and compares what they show with what happens.

`...` stands for any text. Line breaks and the widths of columns do not count.
"""

import os
import re
import shlex
import subprocess
import sys
import textwrap
from collections import deque
from contextlib import suppress

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually

PAGES = sorted(page.name for page in REPOSITORY.glob("docs/*.md"))

VARIES = {
    "BACKUP": r"node-\d-[\dT-]+Z-\w+\.backup",
    "TIME": r"\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)",
    "HISTORY": r"[Hh]istory [0-9a-f]{16}",
    "ENTRY": r"entry \d+|entries \d+ to \d+, \d+ backups?|match_index: \d+|index: \d+, term: \d+",
    "FILES": r"\d+ backups, and \d+ files",
    "SNAPSHOT": r"time_ms: \d+, size: \d+",
    "VERSION": r"(?<= )\d+\.\d+\.\d+(\.dev\d+)?(?= \d+ [\d.]+ ms)",
    "AGE": r"\d+ s old",
    "LAG": r"lag is [\d.]+ s",
    "ROLE": r"(?<=\d )(leader|follower)\b",
    "HOST": r"[\d.]+ ms [\d.]+ [GT]iB \d+ ms",
}
"""What differs from run to run."""


def blocks_of(page, language, heading=None):
    """Return the code blocks of a page, or those between a heading and the next one."""
    text = (REPOSITORY / "docs" / page).read_text(encoding="utf-8")
    if heading is not None:
        text = text.partition(f"# {heading}\n")[2].partition("\n#")[0]
    found = re.findall(r"^ *```(\w*)\n(.*?)^ *```", text, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for kind, block in found if kind == language]


def commands_of(page):
    """Return each command of the `console` blocks, with its output."""
    _, *examples = re.split(r"^\$ ", "".join(blocks_of(page, "console")), flags=re.MULTILINE)
    return [example.split("\n", 1) for example in examples]


def replaced(text, names):
    """Put the addresses, paths and numbers of a test in the place of those of the manual."""
    pattern = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
    return re.sub(pattern, lambda found: str(names[found[0]]), text) if names else text


def is_as_shown(output, shown):
    return bool(re.fullmatch(".*".join(map(re.escape, _plain(shown).split("..."))), _plain(output)))


def _plain(text):
    text = " ".join(text.split()).replace("type yes: yes", "type yes:")  # The terminal echoes the answer.
    for name, pattern in VARIES.items():
        text = re.sub(pattern, name, text)
    return text


class Console:
    """Types the commands of a page in their order. As a context manager, it checks that none is left."""

    def __init__(self, page, directory, names, part=slice(None)):
        """`names` are for `replaced`, and may change. Another test has the commands outside of `part`."""
        self._examples = deque(commands_of(page)[part])
        self._directory = directory
        self._names = names
        self._profile = [
            f'respraft() {{ {shlex.quote(sys.executable)} -u -m respraft "$@"; }}',
            f'redis-cli() {{ command redis-cli --no-raw -p {names.get("6379", 0)} "$@"; }}',
            'sudo() { "${@:3}"; }',
            'runuser() { "${@:4}"; }',
        ]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        assert kind or not self._examples, f"no test runs `{self._examples[0][0]}`"

    def export(self, **variables):
        """Stand in for the `export` of an earlier part."""
        self._profile += [f"export {name}={shlex.quote(value)}" for name, value in variables.items()]

    def run(self, *words, code=0):
        """Run one command for each word, which it must contain. `code` is their exit code."""
        for word in words:
            self._end(self.peek(word), code)

    def repeat(self, word, code=0):
        """Run the next command until it prints what the manual shows. `code` is its exit code."""
        tries = []

        def is_right():
            tries.append(self.peek(word))
            shown = replaced(self._examples[0][1], self._names)
            return tries[-1].returncode == code and is_as_shown(tries[-1].stdout, shown)

        with suppress(AssertionError):  # `_end` says more.
            eventually(is_right)
        self._end(tries[-1], code)

    def peek(self, word):
        """Run the next command, which stays the next one. A question gets the answer yes."""
        command = replaced(self._examples[0][0], self._names)
        assert word in command
        keyboard, terminal = os.openpty()
        try:
            os.write(keyboard, b"yes\n")
            return subprocess.run(
                ["bash", "-c", "\n".join([*self._profile, command])],
                cwd=self._directory,
                env={"PYTHONPATH": str(REPOSITORY), **os.environ},
                stdin=terminal,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                check=False,
            )
        finally:
            os.close(keyboard)
            os.close(terminal)

    def _end(self, ended, code):
        output = ended.stdout
        command, shown = (replaced(each, self._names) for each in self._examples.popleft())
        assert is_as_shown(output, shown), f"`{command}` prints\n{output}\nbut the manual shows\n{shown}"
        assert ended.returncode == code, f"`{command}` prints\n{output}"
        assert output.count(" leader ") == shown.count(" leader ") or "..." in shown
        if command.startswith(("export ", "cd ", "set -a")):
            self._profile.append(command)
