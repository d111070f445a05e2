"""`respraft --help` and the manual list every subcommand."""

import argparse
import re

from respraft.cli.main import make_parser
from tools.source import PROJECT

PARSER = make_parser()


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    return next((each.choices for each in parser._actions if each.nargs == argparse.PARSER), {})


def test_the_help_has_each_subcommand_under_one_task(monkeypatch) -> None:
    monkeypatch.setenv("PYTHON_COLORS", "0")
    text = PARSER.format_help()
    assert sorted(re.findall(r"^  (\w\S+)", text, re.MULTILINE)) == sorted(subcommands(PARSER))
    assert "\nback up and restore:\n  backup " in text


def test_the_manual_has_a_row_for_each_subcommand() -> None:
    page = (PROJECT / "docs/tools.md").read_text(encoding="utf-8")
    commands = subcommands(PARSER)
    names = [*commands, *(f"{name} {action}" for name in commands for action in subcommands(commands[name]))]
    assert [name for name in names if not re.search(rf"\| `respraft {name}[ `]", page)] == []
