"""Shell completion scripts. shtab generates them from the parser."""

import argparse
from pathlib import Path

import shtab

from respraft.cli import settings
from respraft.cli.parser import file_name


def script(parser: argparse.ArgumentParser, shell: str) -> str:
    """Return the script for a shell."""
    _complete_paths(parser)
    text: str = shtab.complete(parser, shell)
    return text


def _complete_paths(parser: argparse.ArgumentParser) -> None:
    """Let shells propose the flags of all settings, and files where the parser expects a path."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for command in action.choices.values():
                settings.describe(command, briefly=True)
                _complete_paths(command)
        elif (
            action.type in (Path, file_name)
            or action.dest in ("socket", "source")
            or action.metavar in ("FILE", "DIR", "PATH")
        ):
            action.complete = shtab.FILE  # type: ignore[attr-defined]
