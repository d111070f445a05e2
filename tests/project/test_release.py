"""The sdist and its wheel have the whole manual, and no file that does not belong to the project."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path
from typing import Final

import pytest

from respraft import manual
from tools import release
from tools.deployment import CHART

PROJECT: Final = Path(__file__).resolve().parents[2]
STRAY: Final = ("conf/secrets/cluster_secret", "conf/mine.toml", "docs/node.key", "respraft/dump.rdb")


def image_context() -> set[str]:
    """Return the files that `docker build` gets."""
    patterns = re.findall(r"^!(.+)$", (PROJECT / ".dockerignore").read_text(), re.MULTILINE)
    paths = [path for each in patterns for top in PROJECT.glob(each) for path in (top, *top.rglob("*"))]
    return {str(path.relative_to(PROJECT)) for path in paths if path.is_file() and path.suffix != ".pyc"}


def build(hook: str, source: Path) -> Path:
    code = f"import build_backend; print(build_backend.{hook}('dist'))"
    environment = {"PATH": os.environ["PATH"], "RESPRAFT_COMPILE": "0"}
    output = subprocess.check_output([sys.executable, "-c", code], cwd=source, env=environment, text=True)
    return source / "dist" / output.split()[-1]


def test_the_manual_has_each_path_that_code_files_and_pages_cite() -> None:
    names = manual.names()
    sources = {*PROJECT.glob("respraft/**/*.py"), *(PROJECT / name for name in names)}
    text = "\n".join(path.read_text("latin-1") for path in sources)
    cited = set(re.findall(r"[\s`\"'(]((?:docs|conf|grafana|examples)/[\w@/-]+(?:\.\w+)+)", text))
    assert cited > {"docs/recovery.md", "conf/alerts.yml"}
    assert cited - set(names) == set()
    assert all(map(manual.matching, manual.FILES))


def test_the_image_gets_the_manual_and_each_file_that_it_copies() -> None:
    copied = " ".join(re.findall(r"(?m)^COPY (\w.+) ", (PROJECT / "Dockerfile").read_text())).split()
    assert {*manual.names(), *copied} - image_context() == {"respraft"}  # A directory.


def test_the_compiler_of_the_image_sees_only_the_source() -> None:
    before, found, _ = (PROJECT / "Dockerfile").read_text().partition(" pip wheel ")
    copied = " ".join(re.findall(r"(?m)^COPY (.+) ", before)).split()
    assert found and copied == ["pyproject.toml", "setup.py", "build_backend.py", "respraft"]


@pytest.mark.slow
def test_the_wheel_of_the_sdist_has_the_package_and_the_manual_and_nothing_else(tmp_path: Path) -> None:
    for name in (*image_context(), "MANIFEST.in", *STRAY):
        (copy := tmp_path / "checkout" / name).parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(b"" if name in STRAY else (PROJECT / name).read_bytes())
    subprocess.run(
        [sys.executable, "-m", "tarfile", "-e", build("build_sdist", tmp_path / "checkout"), tmp_path],
        check=True,
    )
    shutil.rmtree(tmp_path / "checkout")
    [source] = tmp_path.iterdir()
    assert not [name for name in STRAY if (source / name).exists()]

    (stale := source / "build/lib/respraft/stale.py").parent.mkdir(parents=True)
    stale.touch()
    with zipfile.ZipFile(build("build_wheel", source)) as wheel:
        packed = {name for name in wheel.namelist() if name.startswith("respraft/")}
        wheel.extractall(tmp_path)
    package = {name for name in image_context() if name.startswith("respraft/")}
    assert packed == package | {f"{manual.INSTALLED}/{name}" for name in manual.names()}
    assert list((source / "build").rglob("*.py")) == [stale]

    words = [sys.executable, "-m", "respraft", "docs"]
    overview = subprocess.check_output(words, cwd=tmp_path, env={"LC_ALL": "C"}, text=True)
    assert str(tmp_path / manual.INSTALLED) in overview


@pytest.mark.slow
def test_the_tests_of_cibuildwheel_pass_with_only_a_wheel_and_their_listed_sources(tmp_path: Path) -> None:
    settings = tomllib.loads((PROJECT / "pyproject.toml").read_text())["tool"]["cibuildwheel"]
    for directory, names in {"checkout": image_context(), "copy": settings["test-sources"]}.items():
        (tmp_path / directory).mkdir()
        subprocess.run(["cp", "-r", "--parents", *names, tmp_path / directory], cwd=PROJECT, check=True)
    shutil.unpack_archive(build("build_wheel", tmp_path / "checkout"), tmp_path / "installed", "zip")
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
        "PYTHONPATH": str(tmp_path / "installed"),
    }
    environment["PYTEST_ADDOPTS"] = "-k example_of_raft_once"  # All are imported. CI runs the others anyway.
    command = " && ".join(settings["test-command"]).replace("grep compiled", "grep interpreted")
    subprocess.run(["sh", "-c", command], cwd=tmp_path / "copy", env=environment, check=True)


def test_the_build_of_the_image_fails_if_it_cannot_compile(tmp_path: Path) -> None:
    [mode] = re.findall(r"(?m)^ARG RESPRAFT_COMPILE=(\w+)", (PROJECT / "Dockerfile").read_text())
    environment = {"PYTHONPATH": str(PROJECT), "RESPRAFT_COMPILE": mode, "CC": "missing-compiler"}
    words = [sys.executable, "-c", "import build_backend; build_backend.build_wheel('dist')"]
    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode and "respraft cannot be compiled" in done.stderr


@pytest.mark.parametrize(
    "stage", re.split(r"(?m)^FROM ", (PROJECT / "Dockerfile").read_text())[2:], ids=["redis", "default"]
)
def test_each_image_has_the_bytecode_of_the_standard_library(tmp_path: Path, stage: str) -> None:
    [command] = re.findall(r"(?m)^RUN python (-m compileall .*)", stage.partition("\nUSER ")[0])
    (package := tmp_path / "lib/python3.11/http").mkdir(parents=True)
    (package / "client.py").touch()
    subprocess.run([sys.executable, "-E", *command.replace("/usr/local", str(tmp_path)).split()], check=True)
    assert list(package.glob("__pycache__/client.*.pyc"))


@pytest.mark.requires_tool("helm")
@pytest.mark.parametrize(("version", "semantic"), [("1.2.10", "1.2.10"), ("1.2.0.dev0", "1.2.0-dev0")])
def test_helm_takes_the_packed_chart_like_its_directory(tmp_path: Path, version: str, semantic: str) -> None:
    def helm(*words: str | Path) -> str:
        return subprocess.check_output(["helm", *words], text=True)

    packed = release.pack_chart(CHART, version, tmp_path)
    assert f"\nversion: {semantic}\n" in helm("show", "chart", packed)
    assert helm("template", packed) == helm("template", CHART)


def test_the_linker_gets_no_directory_of_the_building_host_to_search_at_run_time() -> None:
    command = "gcc -shared -Wl,-rpath,/opt/python/lib -Wl,-z,relro -Wl,-rpath=/opt/lib"
    assert release.without_rpath(command) == "gcc -shared -Wl,-z,relro"


@pytest.mark.requires_tool("sha256sum")
def test_a_release_replaces_the_one_before_and_has_checksums(tmp_path: Path) -> None:
    for name in ("respraft-1.tgz", "respraft-2.tgz"):
        (tmp_path / name).write_text(name)
        release.replace_release([tmp_path / name], tmp_path / "dist")
    checked = subprocess.check_output(["sha256sum", "-c", "SHA256SUMS"], cwd=tmp_path / "dist")
    assert checked.startswith(b"respraft-2.tgz")
    assert not (tmp_path / "dist/respraft-1.tgz").exists()
