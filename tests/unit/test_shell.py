"""What a shell makes of the words of an advised command."""

import os
import subprocess
from pathlib import Path

import pytest

from respraft.backup.paths import backup_path
from respraft.config import founding
from respraft.config.loader import load
from respraft.logs import printable
from respraft.shell import shell_words

NAMES = (
    *(
        "plain",
        "a b",
        "orders (old)",
        "a;touch ran",
        "it's",
        '"q"',
        "$HOME",
        "$(id)",
        "`id`",
        "*",
        "a\\n",
        "#",
    ),
    *("é", "[::1]:7001", "a\nb", "%s\t\\'", "\x1b[2J1", "\u202e", os.fsdecode(b"\xff"), "-x\tb", ""),
    *("a\n", "\n\n"),
)


def arguments_of(line):
    printed = subprocess.run(["sh", "-c", f"printf '%s\\0' {line}"], capture_output=True, check=True).stdout
    return os.fsdecode(printed).split("\0")[:-1]


def test_the_shell_gets_each_word_as_it_was_also_from_the_log():
    line = shell_words(*NAMES, 7)
    assert "`" not in line
    assert arguments_of(printable(line)) == [*NAMES, "7"]


@pytest.mark.parametrize("name", ["-x.backup", "~old", "old:/x.backup"])
def test_a_relative_path_is_no_option_home_or_url(name):
    assert arguments_of(shell_words(Path(name), backup_path(Path(name)))) == [f"./{name}"] * 2


def test_a_place_in_a_bucket_stays_a_url(monkeypatch):
    pytest.importorskip("obstore")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "unused")
    assert shell_words(backup_path("s3://bucket/backups")) == "s3://bucket/backups"


def test_the_advice_to_found_a_cluster_names_any_password_file(tmp_path):
    file = tmp_path / "pass`word\tfile"
    file.write_text("hunter2")
    config = load(None, {"RESPRAFT_CLIENT_REQUIREPASS_FILE": str(file)}, {})
    command = printable(founding.advice(config)).split("`")[1]
    assert arguments_of(command)[-2:] == ["--password-file", str(file)]
