"""Asks the operator before a command gives up data. Each such command has `--yes`, and calls `confirm`."""

import argparse
import sys

from respraft.exit_codes import Failed
from respraft.logs import printable


def add_yes(parser: argparse.ArgumentParser, loss: str) -> None:
    """Add the option `--yes`. `loss` completes "do not ask before"."""
    parser.add_argument(
        "--yes", action="store_true", help=f"do not ask before {loss}. Without a terminal, that needs --yes"
    )


def confirm(arguments: argparse.Namespace, loss: str, what: str = "yes", answer: str = "") -> None:
    """Return if the operator has given `--yes`, or agrees on a terminal. Call it before the first change.

    Text from a pipe is no consent, because its author has not read the question.

    Args:
        arguments: Of a parser with `add_yes`.
        loss: What the command gives up, as a sentence without its full stop.
        what: Describes `answer` in the question.
        answer: What the operator must type. Empty: yes.

    Raises:
        Failed: There is no consent.
    """
    if arguments.yes:
        return
    if not (sys.stdin and sys.stdin.isatty()):
        raise Failed(f"{loss}. There is no terminal to ask on. To go on, add --yes. Nothing was changed")
    print(end="", flush=True)
    question = f"{printable(loss[0].upper() + loss[1:])}.\nTo continue, type {what}: "
    print(question, end="", file=sys.stderr, flush=True)
    typed = sys.stdin.readline().strip()
    if not (typed == answer if answer else typed.lower() in ("y", "yes")):
        raise Failed("not confirmed. Nothing was changed")
