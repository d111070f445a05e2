"""Keeps the passwords of a command line out of `ps`, where every user of the host would see them.

That happens before the slow imports, so it goes by the form of the words, and not by the parser. The tools
of the same user still get the true arguments (`own_node.py`).
"""

import contextlib
import os
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from respraft.cli import processes

_NAME: Final = "respraft-arguments"

_SECRET_FLAG: Final = re.compile(r"(?is)(-a=?|--[\w-]*(?:pass|password|secret|auth)(?:[=\s]|$))(.*)")
_USER_FLAG: Final = re.compile(r"(?i)--user\b")
_PASSWORD_RULE: Final = re.compile(r"(?s)(?<=[><#!]).+")
_LOGIN: Final = re.compile(r"(?is)(://(?!(?<=unix://)/)(?:[^:/@]*:)?).+(?=@)")
"""A login without a colon is a password too, and may have any character."""


def hide_passwords() -> None:
    """Overwrite the passwords among the arguments of this process."""
    words = sys.orig_argv
    if (shown := without_passwords(words)) != words:
        from respraft.process_title import set_title

        processes.publish(_NAME, words)
        set_title(os.fsencode("\0".join(shown)))


def without_passwords(words: Sequence[str], mask: str = "*") -> list[str]:
    """Return a command line with `mask` in place of each password and secret."""
    shown, is_value, is_rule = list[str](), False, False
    for word in words:
        flag = None if is_value else _SECRET_FLAG.fullmatch(word)
        is_rule = bool(_USER_FLAG.match(word)) if word.startswith("--") else is_rule
        if is_value:
            shown.append(word and mask)
        elif flag:
            shown.append(flag[1] + (flag[2] and mask))
        else:  # The `--user` of a tool takes only a name, and an address may follow.
            rest = _LOGIN.sub(rf"\g<1>{mask}", word)
            shown.append(_PASSWORD_RULE.sub(mask, rest) if is_rule else rest)
        is_value = flag is not None and not flag[2] and not word.endswith("=")
    return shown


def true_arguments(process: Path, shown: list[str]) -> list[str] | None:
    """Return the arguments of a node from the subcommand on. None: this user may not know its passwords."""
    if without_passwords(shown, "") == shown:
        return shown
    try:
        with _as_owner_of(process):
            return processes.subcommand(processes.published(process, _NAME)) or shown
    except PermissionError:
        return None


@contextlib.contextmanager
def _as_owner_of(process: Path) -> Iterator[None]:
    """In a container, not even root may look into the process of another user. But it can be that user."""
    owner, user, group = process.stat(), os.geteuid(), os.getegid()
    with contextlib.ExitStack() as undo:
        if user == 0:
            os.setegid(owner.st_gid)
            undo.callback(os.setegid, group)
            os.seteuid(owner.st_uid)
            undo.callback(os.seteuid, user)
        yield
