"""The manual page of the `respraft` program, made from its argument parser. `make generate` writes it."""

import argparse
import re
from collections.abc import Iterator
from typing import Final

from respraft import version
from respraft.cli import connection_options, main, settings
from respraft.config.keys import KEYS

_EXIT_CODE: Final = re.compile(r"^    (\d+) +(\S.*)$", re.MULTILINE)

_ENVIRONMENT: Final = {
    "RESPRAFT_SECTION_KEY": "A setting of a node. An empty variable counts as unset.",
    "RESPRAFT_CONFIG": "The configuration file of a node, unless an argument names one. Tools take that "
    "node's address and password.",
    "REDISCLI_AUTH": "The password for the server, unless the address, -a or --password-file has one.",
    "SSL_CERT_FILE": "The certificate authority (CA) that the program trusts without --cacert.",
}


def man_page() -> str:
    """Return the page in the format of man(7)."""
    parser = main.make_parser()
    assert parser.description and main.__doc__
    [commands] = [each for each in parser._actions if isinstance(each, argparse._SubParsersAction)]
    lines = [
        '.\\" Made from the code by `make generate`.',
        f'.TH RESPRAFT 1 "" "respraft {version.VERSION}" "User Commands"',
        ".SH NAME",
        f"respraft \\- {_text(parser.description[0].lower() + parser.description[1:].rstrip('.'))}",
        ".SH SYNOPSIS",
        ".B respraft",
        "\\fICOMMAND\\fR [\\fIoptions\\fR]",
        ".br",
        ".B respraft",
        "\\-\\-version",
        ".SH COMMANDS",
    ]
    for name, command in commands.choices.items():
        lines += _command(name, command)
    lines += [".SH CONNECTION OPTIONS", "Each command that has an ADDRESS takes these."]
    for action in _connection_options(commands.choices["status"]):
        lines += _item(_name(action), action.help or "")
    lines += _settings(commands.choices["server"])
    lines.append(".SH ENVIRONMENT")
    for name, text in _ENVIRONMENT.items():
        lines += _item(f"\\fB{name}\\fR", text)
    lines.append(".SH EXIT STATUS")
    for code, text in _EXIT_CODE.findall(main.__doc__):
        lines += _item(f"\\fB{code}\\fR", text)
    return "\n".join(lines) + "\n"


def _command(name: str, parser: argparse.ArgumentParser) -> Iterator[str]:
    shared = _connection_options(parser)
    actions = [action for action in parser._actions if action.dest != "help" and action not in shared]
    actions = [action for action in actions if action.help != argparse.SUPPRESS]
    if actions and isinstance(actions[0], argparse._SubParsersAction):
        for word, command in actions[0].choices.items():
            yield from _command(f"{name} {word}", command)
        return
    words = [_usage(action) for action in sorted(actions, key=lambda action: not action.option_strings)]
    yield f'.SS "{" ".join(["respraft", name, *filter(None, words)])}"'
    yield _text(parser.description or "")
    for action in actions:
        yield from _item(_name(action), parser._get_formatter()._expand_help(action))


def _connection_options(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    groups = [group for group in parser._action_groups if group.title == connection_options.GROUP]
    return groups[0]._group_actions if groups else []


def _settings(server: argparse.ArgumentParser) -> Iterator[str]:
    hidden = [each for each in server._actions if isinstance(each, settings.Setting)]
    for action in hidden:
        action.help = argparse.SUPPRESS
    settings.describe(server, briefly=False)
    yield from (".SH SETTINGS", _text(settings.RULE))
    for name, key in KEYS.items():
        [action] = [each for each in hidden if each.dest == name and key.flag in each.option_strings]
        yield from _item(_name(action), server._get_formatter()._expand_help(action))


def _usage(action: argparse.Action) -> str:
    """Return what everybody must type, and [options] for the rest."""
    if not action.option_strings and action.nargs in ("?", "*"):
        return f"[{_name(action)}]"
    return _name(action) if action.required or not action.option_strings else ""


def _name(action: argparse.Action) -> str:
    value = action.metavar or ("|".join(action.choices) if action.choices else action.dest.upper())
    value = f"\\fI{_text(str(value))}\\fR"
    if not action.option_strings:
        return value
    names = ", ".join(f"\\fB{_text(name)}\\fR" for name in action.option_strings)
    if action.nargs == 0:
        return names
    return f"{names} [{value}]" if action.nargs == "?" else f"{names} {value}"


def _item(name: str, text: str) -> tuple[str, ...]:
    return (".TP", name, _text(text[0].upper() + text[1:].rstrip(".") + "."))


def _text(text: str) -> str:
    """Escape what has a meaning for troff. A line must not begin with a dot or an apostrophe."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped
