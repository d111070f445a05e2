"""Which words of a command line `ps` may show."""

import shlex

import pytest

from respraft.cli.hidden_arguments import without_passwords
from respraft.config.keys import KEYS


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("server --requirepass hunter2 --port 1", "server --requirepass * --port 1"),
        ("server --REQUIREPASS=hunter2 --masterauth --port", "server --REQUIREPASS=* --masterauth *"),
        ("server '--requirepass \"hunter 2\"' a.conf", "server '--requirepass *' a.conf"),
        ("server --requirepass '' --requirepass= a", "server --requirepass '' --requirepass= a"),
        ("server --user a on >hunter2 ~* --dir '#1'", "server --user a on >* ~* --dir '#1'"),
        ("server '--user a on #0123 +@all'", "server '--user a on #*'"),
        ("status -a hunter2 -ahunter2 --pass=hunter2 h:1", "status -a * -a* --pass=* h:1"),
        ("import redis://u:hun@ter2@h:1 -u redis://hunter2@h", "import redis://u:*@h:1 -u redis://*@h"),
        ("status redis://hun/ter2@h redis:///hunter2@h", "status redis://*@h redis://*@h"),
        ("status redis://team/app:hunter2@h unix://:hunter2@/s", "status redis://*@h unix://:*@/s"),
        ("status redis://hunter2@h:1,redis://hunter2@h:2", "status redis://*@h:2"),
        ("status --user app redis://:hun!ter2@h", "status --user app redis://:*@h"),
        ("status unix:///run/respraft@1/socket", None),
        ("server --client-requirepass-file f --tls-auth-clients no --cluster-secret-optional yes", None),
    ],
)
def test_only_passwords_are_masked(line, shown):
    assert without_passwords(shlex.split(line)) == shlex.split(shown or line)


def test_each_secret_setting_is_masked():
    secrets = [key.flag for key in KEYS.values() if not key.field.repr]
    assert len(secrets) >= 2
    for flag in secrets:
        assert without_passwords([flag, "hunter2"]) == [flag, "*"]
