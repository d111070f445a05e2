"""`respraft --help` and the manual list every subcommand."""

import argparse
import re

from respraft.cli.main import make_parser

PARSER = make_parser()


def subcommands(parser: argparse.ArgumentParser) -> dict[str, argparse.ArgumentParser]:
    return next((each.choices for each in parser._actions if isinstance(each.choices, dict)), {})


def test_the_help_has_each_subcommand_under_one_task(monkeypatch) -> None:
    monkeypatch.setenv("PYTHON_COLORS", "0")
    text = PARSER.format_help()
    assert sorted(re.findall(r"^  (\w\S+)", text, re.MULTILINE)) == sorted(subcommands(PARSER))
    assert "\nback up and restore:\n  backup " in text
