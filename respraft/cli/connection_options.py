"""The options of all subcommands that connect to a server. They have the names of redis-cli.

`connect.py` turns them into servers. It is apart because the parser must not load the client.
"""

import argparse
from collections.abc import Callable
from typing import Any, Final

from respraft.cli.parser import Parser, file_name

GROUP: Final = "connection options"

_ADDRESS: Final = (
    "client address of a node: HOST:PORT, redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], rediss:// for TLS, or "
    "unix://PATH. Of several, separated by commas, the first that answers is used (default: the node of "
    "RESPRAFT_CONFIG, or 127.0.0.1:6379)"
)


class ToolParser(Parser):
    """The parser of a subcommand that connects. Its options may stand between its other arguments."""

    _is_parsing = False

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse the options first, so that a missing ADDRESS is known only when all words were seen."""
        if self._is_parsing:  # Some versions of argparse come back here for each of their two passes.
            return argparse.ArgumentParser.parse_known_args(self, args, namespace)
        self._words = _unambiguous(args)
        self._is_parsing = True
        try:
            return self.parse_known_intermixed_args(self._words, namespace)
        finally:
            self._is_parsing = False


class _HostOrHelp(argparse.Action):
    def __call__(self, parser: Any, namespace: Any, values: Any, option_string: str | None = None) -> None:
        if values is None:
            parser.print_help()
            parser.exit()
        namespace.hosts = [*namespace.hosts, values]


def _unambiguous(words: list[str]) -> list[str]:
    """Return the words in a form in which argparse takes no password or file for an option."""
    result: list[str] = []
    for word in words:
        if word in ("-", "--") or not word.startswith("-"):
            result.append(word)
        elif "--" in result:  # The first of its two passes may drop the `--`.
            result.append(f"./{word}")
        elif result and result[-1] in ("-a", "--pass", "--password"):
            result[-1] += f"={word}"
        else:
            result.append(word)
    return result


def add_tool_parser(commands: Any, name: str, **options: Any) -> argparse.ArgumentParser:
    """Add a subcommand with a `ToolParser`, which has no options yet."""
    usual, commands._parser_class = commands._parser_class, ToolParser
    parser: argparse.ArgumentParser = commands.add_parser(name, **options)
    commands._parser_class = usual
    return parser


def add_tool(commands: Any, name: str, *, summary: str, description: str) -> argparse.ArgumentParser:
    """Add a subcommand that has the connection options. Call `add_address` at the place of its ADDRESS."""
    parser = add_tool_parser(commands, name, help=summary, description=description, add_help=False)
    parser.add_argument("--help", action="help", help="show this help message and exit; so does -h alone")
    add = parser.add_argument_group(GROUP).add_argument
    add(
        "-h",
        "--host",
        action=_HostOrHelp,
        nargs="?",
        default=[],
        dest="hosts",
        metavar="HOST",
        help="host (default: 127.0.0.1). Without HOST, show the help",
    )
    add("-p", "--port", type=int, help="port, for addresses that have none (default: 6379)")
    add("-s", "--socket", metavar="PATH", help="Unix socket, in place of -h and -p")
    add(
        "-u",
        "--uri",
        "--endpoints",
        action="append",
        default=[],
        dest="urls",
        metavar="ADDRESS",
        help="the same as the argument ADDRESS; may be repeated",
    )
    add("-n", type=int, dest="database", metavar="DB", help="database, for bigkeys and bench")
    add("--user", default="", metavar="NAME", help="name of an ACL user (default: default)")
    add(
        "-a",
        "--pass",
        "--password",
        dest="password",
        help="password. It stays in the history of your shell, so prefer --password-file",
    )
    add(
        "--password-file",
        type=file_name,
        metavar="FILE",
        help="file that contains only the password. Or set the environment variable REDISCLI_AUTH",
    )
    add("--no-auth-warning", action="store_true", help="has no effect; for command lines of redis-cli")
    add_tls_options(add)
    return parser


def add_tls_options(add: Callable[..., object]) -> None:
    """Add the options for TLS, with the `add_argument` of their group."""
    add("--tls", action="store_true", help="use TLS. Each of the following options implies it")
    for option, metavar, text in (
        ("--cacert", "FILE", "certificate authorities to trust (default: those of the system)"),
        ("--cacertdir", "DIR", "directory with such certificates, as `openssl rehash` leaves it"),
        ("--cert", "FILE", "client certificate, for nodes with tls.verify_clients"),
        ("--key", "FILE", "its private key, unless the file of the certificate has it"),
    ):
        add(option, type=file_name, metavar=metavar, help=text)
    add("--sni", metavar="NAME", help="name that the server's certificate must have (default: the host)")
    add("--insecure", action="store_true", help="do not check the server's certificate")


def add_address(parser: argparse.ArgumentParser, alternative: str = "", *, only_one: bool = False) -> None:
    """Add the argument ADDRESS. Unless `only_one`, several words may take its place."""
    parser.add_argument(
        "addresses",
        nargs="?" if only_one else "*",
        default=[],
        metavar="ADDRESS",
        help=_ADDRESS + alternative,
    )


def address_words(arguments: argparse.Namespace) -> list[str]:
    """Return the words that were given as ADDRESS."""
    words: str | list[str] = arguments.addresses
    return [words] if isinstance(words, str) else words


def names_server(arguments: argparse.Namespace) -> bool:
    """Return whether the arguments say where the server is. Otherwise it is at the default address."""
    named = address_words(arguments) or arguments.urls or arguments.hosts
    return bool(named) or arguments.socket is not None or arguments.port is not None
