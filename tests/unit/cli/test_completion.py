"""The Tab key of a shell completes the words of `respraft`."""

import subprocess
from pathlib import Path

import pytest

from respraft.cli.completion import script
from respraft.cli.main import main, make_parser

COMPLETE = """
COMP_WORDS=(respraft "$@") COMP_CWORD=$#
read -r _ _ _ _ function _ < <(complete -p respraft)
$function respraft "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD-1]}"
printf '%s\\n' "${COMPREPLY[@]}"
"""


def completed(*words: str) -> list[str]:
    """Return what bash proposes for the last word."""
    text = script(make_parser(), "bash") + COMPLETE
    done = subprocess.run(["bash", "-c", text, "bash", *words], capture_output=True, text=True, check=True)
    assert not done.stderr
    return sorted(done.stdout.split())


def test_bash_completes_commands_options_and_files(tmp_path: Path) -> None:
    (tmp_path / "node.toml").touch()
    assert completed("st") == ["status"]
    assert completed("re") == ["recover", "repair", "reset-user", "restore"]
    assert completed("status", "--w") == ["--watch"]
    assert completed("member", "re") == ["remove"]
    assert completed("member", "list", "--cert", f"{tmp_path}/n") == [f"{tmp_path}/node.toml"]
    assert completed("repair", "--raft-hea") == ["--raft-heartbeat-ms"]
    assert completed("completion", "") == ["bash", "fish", "zsh"]
    assert completed("server", "--config", f"{tmp_path}/n") == [f"{tmp_path}/node.toml"]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_the_program_prints_a_script_for_each_shell(shell: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion", shell]) == 0
    assert "bigkeys" in capsys.readouterr().out


@pytest.mark.requires_tool("zsh")
def test_zsh_accepts_its_script(tmp_path: Path) -> None:
    (tmp_path / "_respraft").write_text(script(make_parser(), "zsh"))
    subprocess.run(["zsh", "-n", tmp_path / "_respraft"], check=True)


@pytest.mark.requires_tool("fish")
def test_fish_completes_commands(tmp_path: Path) -> None:
    file = tmp_path / "test.fish"  # The script is too long for an argument.
    file.write_text(f"{script(make_parser(), 'fish')}\ncomplete -C 'respraft st'")
    done = subprocess.run(["fish", file], capture_output=True, text=True, check=True)
    assert done.stdout.split()[0] == "status"
