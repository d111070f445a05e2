"""The sdist and its wheel have the whole manual, and no file that does not belong to the project."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Final

import pytest

from respraft import manual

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
    copied = re.findall(r"^COPY (\w\S+) ", (PROJECT / "Dockerfile").read_text(), re.MULTILINE)
    assert {*manual.names(), *copied} - image_context() == set()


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
