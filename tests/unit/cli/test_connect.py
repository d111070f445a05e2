"""The connection options of the tools, and what the tools say of wrong arguments and wrong servers."""

import contextlib
import json
import os
import socket
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from threading import Thread

import pytest
from rich.console import Console

from respraft.cli.connect import servers_of
from respraft.cli.inspection.status import picture
from respraft.cli.main import main, make_parser
from respraft.cli.member.actions import Member, quorum_after_removal
from respraft.cli.progress import counted
from respraft.compat import TOO_OLD
from respraft.monitoring.diagnosis import judge
from respraft.net.client import PASSWORD_VARIABLE, Server
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import NodeView
from tests.integration.commands import in_process
from tests.integration.ports import LOOPBACK

PARSER = make_parser()
NOWHERE = "unix:///nowhere/respraft.sock"


@pytest.fixture(autouse=True)
def no_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(PASSWORD_VARIABLE, raising=False)


def named(line: str) -> list[Server]:
    return servers_of(PARSER.parse_args(line.split()))


@contextlib.contextmanager
def answering(*replies: bytes) -> Iterator[str]:
    """Yield the address of a server that takes one connection, and gives these replies."""

    def serve() -> None:
        with contextlib.suppress(OSError), listener.accept()[0] as connection:
            for reply in replies:
                connection.recv(4096)
                connection.sendall(reply)

    with socket.create_server((LOOPBACK, 0)) as listener:
        thread = Thread(target=serve, daemon=True)
        thread.start()
        yield f"{LOOPBACK}:{listener.getsockname()[1]}"
        thread.join()


@pytest.mark.parametrize(
    ("line", "addresses"),
    [
        ("status", "127.0.0.1:6379"),
        ("status host", "host:6379"),
        ("status -p 1", "127.0.0.1:1"),
        ("bench -h ::1 -p 1", "[::1]:1"),
        ("bigkeys -u redis://a -u b:1", "a:6379 b:1"),
        ("status -h host -s /a.sock", "/a.sock"),
        ("status a:1,b:2 --json c:3", "a:1 b:2 c:3"),
        ("backup file", "127.0.0.1:6379"),
        ("backup a:1 --stale file", "a:1"),
        ("backup -- a:1 -file", "a:1"),
        ("export -h a file", "a:6379"),
        ("import file --verify a:1,b:2", "a:1 b:2"),
        ("member remove a:1 b:2 3", "a:1 b:2"),
        ("member add -p 1 new:2", "127.0.0.1:1"),
    ],
)
def test_the_arguments_name_servers(line: str, addresses: str) -> None:
    assert [server.address for server in named(line)] == addresses.split()


def test_the_password_comes_from_the_url_an_option_a_file_or_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def login(words: str) -> bytes:
        return b" ".join(named(f"status {words}")[0].login)

    file = tmp_path / "file"
    file.write_text("file\n")
    assert login("redis://word@host") == b"AUTH word"
    monkeypatch.setenv(PASSWORD_VARIABLE, "environment")
    assert login("redis://word@host") == b"AUTH word environment"
    assert login(f"--password-file {file}") == b"AUTH file"
    assert login(f"--user bob -a -option --password-file {file}") == b"AUTH bob -option"
    assert login("--pass option") == b"AUTH option"
    assert login("redis://:url@host -a option") == b"AUTH url"


@pytest.mark.parametrize("option", ["-a", "--pass", "--password"])
def test_a_password_is_not_taken_for_the_name_of_a_file(option: str) -> None:
    assert named(f"status a:1 {option} {__file__}")[0].password == __file__


@pytest.mark.parametrize("line", ["status -h", "backup -h --stale", "import --help", "member remove a:1 -h"])
def test_h_without_a_host_shows_the_help(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(line.split())
    assert ended.value.code == 0 and "--cacert" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("-a secret status", "invalid choice"),
        ("member -a secret list", "invalid choice"),
        ("status -p secret", "invalid int value"),
        ("status --tls=secret", "--tls"),
        ("status -s redis://:secret@127.0.0.1:1", "-s takes the path"),
        ("status --ca=secret", "ambiguous"),
        ("verify file --auth secret --auth=secret", "unrecognized arguments: --auth"),
        ("verify redis://:secret@host", "not a URL"),
        (f"status {NOWHERE} -a my secret", "not an address"),
        (f"backup {NOWHERE} redis://:secret@host", "not a URL"),
        ("backup 127.0.0.1:1", "Name the new file"),
        (f"backup {NOWHERE} /nowhere/file", "/nowhere is no directory"),
        (f"export {NOWHERE} file --scratch /nowhere", "/nowhere is no directory"),
        ("export nothing.backup file", "nothing.backup cannot be read"),
        ("import redis://:secret@127.0.0.1:1 127.0.0.1:1", "the same address"),
        ("status 127.0.0.1:1 -p 2", "-p differs"),
        (f"status {NOWHERE} --cacert /nowhere", "--cacert: /nowhere cannot be read"),
        (f"status {NOWHERE} --cacert {__file__}", "has no certificate"),
        (f"status {NOWHERE} --cert {__file__}", "cannot be used"),
        (f"status {NOWHERE} --key {__file__}", "--key needs --cert"),
    ],
)
def test_wrong_arguments_are_named_without_the_password(
    line: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    ended = in_process(*line.split())
    assert (ended.returncode, ended.stdout) == (2, "")
    assert said in ended.stderr and "secret" not in ended.stderr
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("replies", "code", "said"),
    [
        ([b"HTTP/1.0 400 Bad Request\r\n"], 2, "is not a Redis server"),
        ([b"+OK\r\n", b"+OK\r\n"], 2, "is not a Redis server"),
        ([b"+OK\r\n", b"+PONG\r\n", b"-ERR unknown command\r\n"], 2, "is not a node of respraft"),
        ([b"-ERR what is secret?\r\n"], 2, "refuses the password"),
        ([b"-ERR \x1b[2J[/red]\xc2\x9b\r\n"], 2, r"ERR \x1b[2J[/red]\u009b"),
        ([b""], 1, "If it uses TLS"),
    ],
)
def test_a_wrong_server_is_named_in_one_line_and_in_json(replies: list[bytes], code: int, said: str) -> None:
    with answering(*replies) as address:
        ended = in_process("status", address, "-a", "secret", "--json")
    [line] = ended.stderr.splitlines()
    assert said in line and "secret" not in line + ended.stdout
    assert ended.returncode == json.loads(ended.stdout)["exit_code"] == code


@pytest.mark.parametrize("report", ["", 'report_1:{"id":1,"address":"","level_max":7}'])
def test_a_node_of_a_release_before_0_8_0_is_named_with_the_remedy(report: str) -> None:
    status = b"*6\r\n+node_id\r\n:1\r\n+cluster_id\r\n+demo\r\n+members\r\n*0\r\n"
    info = f"raft_node_id:1\r\n{report}".encode()
    with answering(b"+PONG\r\n", status, b"$%d\r\n%s\r\n" % (len(info), info)) as address:
        ended = in_process("status", address)
    assert ended.returncode == 2
    assert f"{address} runs {TOO_OLD}" in ended.stderr


def test_tls_to_a_port_without_it_is_named() -> None:
    with answering(b"-ERR unknown command\r\n") as address:
        assert "Check the port, and that it uses TLS" in in_process("bigkeys", address, "--tls").stderr


def test_an_error_of_the_parser_is_json_too() -> None:
    assert json.loads(in_process("verify", "--json").stdout)["exit_code"] == 2


def test_a_closed_pipe_is_a_failure_of_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    replies = (b"+PONG\r\n", b"$0\r\n\r\n", b"$0\r\n\r\n")
    with os.fdopen(writer, "w") as pipe, answering(*replies) as address, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", pipe)
        assert main(["bigkeys", address, "--json"]) == 1
    assert capsys.readouterr().err.endswith("respraft: standard output was closed before all was written\n")


@pytest.mark.parametrize("line", ["status --help", "completion bash"])
def test_a_full_disk_under_the_help_is_a_failure_of_one_line(
    line: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with Path("/dev/full").open("w") as full, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", full)
        with pytest.raises(SystemExit, match="1"):
            main(line.split())
    assert capsys.readouterr().err == "respraft: standard output cannot be written: No space left on device\n"


def test_status_breaks_no_line_within_an_advised_command(capsys) -> None:
    command = "`respraft member init 127.0.0.1:7001 --password-file '/etc/a  long name/of-the-password'`"
    finding = Finding(Kind.NO_BACKUPS, f"Some words come first. Run {command} once.")
    nodes = [NodeView(1, "127.0.0.1:7001")]
    Console(width=40).print(picture(nodes, replace(judge(nodes), found=[finding])), crop=False)
    assert f"-  Some words come first. Run\n   {command}\n" in capsys.readouterr().out


def test_text_of_a_server_stays_text_in_tables_and_progress_bars(capsys, monkeypatch) -> None:
    text = "[/x]\x1b\n"
    nodes = [NodeView(1, text, state=text, version=text)]
    Console(width=200).print(picture(nodes, judge(nodes)))
    monkeypatch.setenv("FORCE_COLOR", "1")  # It makes any file a terminal.
    monkeypatch.setenv("TERM", "xterm")
    with counted(text, 1):
        pass
    for shown in capsys.readouterr():
        assert r"[/x]\x1b\n" in shown and "\x1b\n" not in shown


def test_redirected_output_has_no_progress_bar(capsys, monkeypatch) -> None:
    monkeypatch.delenv("FORCE_COLOR", raising=False)
    with counted("Reading", 1) as advance:
        advance(1)
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("connected", "removed", "spare"),
    [("yyy", 1, 0), ("yyn", 3, 0), ("yyn", 1, -1), ("yyyy", 1, 1), ("yyynn", 1, -1), ("yyynn", 5, 0)],
)
def test_a_removal_counts_the_voters_that_run(connected: str, removed: int, spare: int) -> None:
    members = [Member(id_, "voter", True, "", "", each == "y", None) for id_, each in enumerate(connected, 1)]
    learner = Member(9, "learner", False, "", "", True, None)
    assert quorum_after_removal([*members, learner], removed)[0] == spare
