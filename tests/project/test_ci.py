"""CI does not pass without the earlier releases, and its workflows are valid."""

import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from respraft.version import PYTHONS
from tests.integration.cluster import REPOSITORY
from tests.integration.releases import code_of


@pytest.mark.parametrize(("required", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)])
def test_a_missing_release_fails_only_where_tools_are_required(tmp_path, monkeypatch, required, outcome):
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("RESPRAFT_REQUIRE_TOOLS", required)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="--unshallow") as raised:
        code_of("0" * 40, tmp_path)
    assert raised.type is outcome


@pytest.mark.requires_tool("git")
def test_ci_refuses_a_shallow_clone_and_a_copy_before_it_installs_anything(tmp_path: Path) -> None:
    (tmp_path / "copy/.ci").mkdir(parents=True)
    shutil.copy(REPOSITORY / ".ci/run", tmp_path / "copy/.ci")
    script = """
        export GIT_CONFIG_GLOBAL=/dev/null
        cp -r copy full; cd full; git init; git add .
        for n in 1 2; do git -c user.name=test -c user.email= commit --allow-empty -m $n; done
        git clone --depth 1 "file://$PWD" ../shallow
    """
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    for name, is_refused in {"copy": True, "shallow": True, "full": False}.items():
        done = subprocess.run(["bash", tmp_path / name / ".ci/run"], capture_output=True, text=True)
        assert (done.returncode == 1 and "git fetch --unshallow" in done.stderr) == is_refused


@pytest.mark.requires_tool("actionlint")
def test_actionlint_accepts_the_workflows() -> None:
    workflows = sorted(REPOSITORY.glob(".github/workflows/*.yml"))
    assert workflows
    subprocess.run(["actionlint", *workflows], check=True)


def test_a_wheel_is_built_and_tested_for_each_supported_python() -> None:
    settings = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["tool"]["cibuildwheel"]
    assert settings["build"] == [f"cp{python.replace('.', '')}-manylinux_*" for python in PYTHONS]
    tests = [word for line in settings["test-command"] for word in line.split() if word.startswith("tests/")]
    assert tests and all((REPOSITORY / name).exists() for name in tests)
