"""`respraft proxy` refuses bad arguments with their cause, before it listens."""

import pytest

from respraft.cli.main import make_parser
from tests.integration.commands import in_process
from tests.integration.ports import LOOPBACK, free_ports


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        ("", "required: ADDRESS"),
        ("7001", "only a number"),
        ("localhost:70000", "no valid port"),
        ("0.0.0.0:{port}", "nobody can connect"),
        ("localhost:{port}", "also the address of this proxy"),
        ("redis://:SECRET@{node}", "log in as themselves"),
        ("redis://{node}/2", "a database"),
        ("./node.sock", "must be host:port"),
        ("{node} -a SECRET", "unrecognized arguments: -a"),
        ("{node} --bind 0.0.0.0", "pass that trust on"),
        ("{node} --bind ::", "pass that trust on"),
        ("{node} --bind *", "pass that trust on"),
        ("{node} --port 65536", "between 1 and 65535"),
        ("{node} --port 0", "needs --unixsocket"),
        ("{node} --unixsocketperm 700", "needs --unixsocket"),
        ("{node} --unixsocketperm 432", "octal digits"),
        ("{node} --unixsocketperm 688", "octal digits"),
        ("{node} --http-listen localhost", "host:port"),
        ("{node} --timeout nan", "number of seconds"),
        ("{node} --timeout 0", "number of seconds"),
        ("{node} --drain-timeout inf", "number of seconds"),
        ("{node} --max-clients 0", "at least 1"),
        ("{node} --buffer-bytes-max 512", "at least 1mb"),
        ("{node} --cacert missing.pem", "cannot be read"),
    ],
)
def test_a_bad_argument_is_refused(words: str, cause: str) -> None:
    port, other = free_ports(2)
    ended = in_process("proxy", "--port", port, *words.format(port=port, node=f"{LOOPBACK}:{other}").split())
    assert ended.returncode == 2
    assert cause in ended.stderr
    assert "SECRET" not in ended.stderr


def test_options_may_stand_between_the_addresses() -> None:
    arguments = make_parser().parse_args(["proxy", "a:1", "--timeout", "5s", "b:2", "--bind", "[::1]"])
    assert (arguments.addresses, arguments.timeout, arguments.bind) == (["a:1", "b:2"], 5, ("::1",))
