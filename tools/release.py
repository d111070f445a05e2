"""Build the files of a release in dist/: `make release`. Nothing is uploaded.

The sdist is made from the last commit, and the wheels and the chart from the sdist. So no untracked file gets
in, and a file that the sdist lacks is noticed. dist/ changes only after all checks have passed.
"""

import hashlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import zipfile
from pathlib import Path
from typing import Final

from build_backend import compile_obstacle
from respraft import manual
from tools.source import PROJECT

GLIBC_MINOR: Final = 28
"""docs/install.md promises glibc 2.28."""

BUILD_FILES: Final = (
    *("pyproject.toml", "setup.py", "build_backend.py", "MANIFEST.in"),
    *("Dockerfile", ".dockerignore", "docs/respraft.1"),
)


def run(*words: str | Path, **variables: str) -> str:
    """Run a program, and return its output. If it fails, exit with that output."""
    # auditwheel looks for patchelf, which pip has put next to this Python.
    path = f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "PYTHONPATH": "", **variables}
    done = subprocess.run(words, env=environment, capture_output=True, text=True, errors="replace")
    if done.returncode:
        sys.exit(f"{done.stdout}{done.stderr}\n`{shlex.join(map(str, words))}` failed. dist/ is unchanged.")
    return done.stdout


def run_module(*words: str | Path, **variables: str) -> str:
    """Run `python -m`. With -P, the module `build` cannot be mistaken for the directory build/."""
    return run(sys.executable, "-P", "-m", *words, **variables)


def export(target: Path) -> None:
    """Copy the sources of the release into a new directory."""
    if (PROJECT / ".git").exists() and shutil.which("git"):
        if run("git", "-C", PROJECT, "status", "--porcelain"):
            print("Warning: the release has the last commit, without your uncommitted changes.")
        archive = target.with_suffix(".tar")
        run("git", "-C", PROJECT, "-c", "tar.umask=022", "archive", "--output", archive, "HEAD")
        run_module("tarfile", "--extract", archive, target)
        return
    print("Warning: without git, the release has the modules and pages as they are in this directory.")
    shutil.copytree(PROJECT / "respraft", target / "respraft")
    for name in (*BUILD_FILES, *manual.names()):
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, target / name)


def pack_chart(chart: Path, version: str, directory: Path) -> Path:
    """Write the archive that `helm package` would, so that a release does not need Helm."""
    semantic = re.sub(r"^(\d+\.\d+\.\d+)\.?(?=[a-z])", r"\1-", version)  # Helm refuses 0.6.0.dev0.
    target = directory / f"respraft-{semantic}.tgz"
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(target, "w:gz") as archive:
        copy = shutil.copytree(chart, Path(scratch, "respraft"))
        text = re.sub(r"(?m)^(version|appVersion):.*\n", "", (copy / "Chart.yaml").read_text())
        (copy / "Chart.yaml").write_text(f'{text}version: {semantic}\nappVersion: "{version}"\n')
        for path in sorted(filter(Path.is_file, copy.rglob("*"))):
            archive.add(path, path.relative_to(scratch), filter=_without_owner)
    return target


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def without_rpath(command: str) -> str:
    """Remove the search paths from a linker command. pyenv and conda add their own directory as one."""
    return re.sub(r" -Wl,(-rpath[,=]|-R)\S+", "", command)


def build_compiled(source: Path, directory: Path) -> Path:
    """Compile a wheel, and let auditwheel tag it with the oldest glibc that it runs on."""
    linker = without_rpath(os.environ.get("LDSHARED") or sysconfig.get_config_var("LDSHARED"))
    if compiler := os.environ.get("CC"):  # setuptools does this only while LDSHARED is not set.
        linker = linker.replace(sysconfig.get_config_var("CC"), compiler, 1)
    run_module("build", "--wheel", source, RESPRAFT_COMPILE="release", LDSHARED=linker)
    run_module("auditwheel", "repair", "--wheel-dir", directory, *source.glob("dist/*.whl"))
    [wheel] = directory.glob("*manylinux*.whl")
    needed = min(map(int, re.findall(r"manylinux_2_(\d+)", wheel.name)))
    if needed > GLIBC_MINOR:
        print(f"Warning: this wheel needs glibc 2.{needed}. For 2.{GLIBC_MINOR}, build it with cibuildwheel.")
    return wheel


def check_wheel(wheel: Path, scratch: Path) -> None:
    """Check that the server of a wheel can be imported, and that it is of the kind that its name says."""
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(home := str(scratch / wheel.stem))
    run(sys.executable, "-P", "-c", "import respraft.server.server", PYTHONPATH=home)
    run_module("respraft", "docs", "install", PYTHONPATH=home)
    version = run_module("respraft", "--version", PYTHONPATH=home)
    assert ("(compiled)" in version) == ("manylinux" in wheel.name), f"{wheel.name} is {version}"


def compare_builds(installed: Path, sources: Path) -> None:
    """Check that compiled modules give the results of their sources, and those of earlier releases."""
    tests = [sources / "tests/unit/commands/test_compiled.py", sources / "tests/project/test_replay.py"]
    path = f"{installed}{os.pathsep}{sources}"
    run_module("pytest", "-o", "pythonpath=", *tests, PYTHONPATH=path, PYTHONSAFEPATH="1")


def replace_release(files: list[Path], dist: Path) -> None:
    """Put the files and their checksums into `dist`, and delete those of earlier builds."""
    dist.mkdir(exist_ok=True)
    for old in filter(Path.is_file, list(dist.glob("respraft-*"))):
        old.unlink()
    for path in files:
        shutil.copyfile(path, dist / path.name)
    sums = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in files]
    (dist / "SHA256SUMS").write_text("".join(sums))


def main() -> None:
    """Build and check all files."""
    compiles = os.environ.get("RESPRAFT_COMPILE") != "0"
    if compiles and (obstacle := compile_obstacle()):
        sys.exit(f"No wheel can be compiled: {obstacle}. `RESPRAFT_COMPILE=0 make release` builds the rest.")
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="respraft-release-") as name:
        scratch, made = Path(name), Path(name, "made")
        export(scratch / "commit")
        print("Building the sdist, the pure wheel and the chart.")
        run_module("build", "--outdir", made, scratch / "commit", RESPRAFT_COMPILE="0")
        run_module("twine", "check", "--strict", *made.iterdir())
        run_module("tarfile", "--extract", *made.glob("*.tar.gz"), scratch / "sdist")
        [source] = (scratch / "sdist").iterdir()
        pack_chart(source / "conf/helm", source.name.removeprefix("respraft-"), made)
        check_wheel(*made.glob("*.whl"), scratch)
        if compiles:
            print("Building the compiled wheel. That takes several minutes.")
            wheel = build_compiled(source, made)
            run_module("twine", "check", "--strict", wheel)
            check_wheel(wheel, scratch)
            print("Comparing the compiled wheel with the sources.")
            has_tests = (scratch / "commit/tests").exists()
            compare_builds(scratch / wheel.stem, scratch / "commit" if has_tests else PROJECT)
        files = sorted(made.iterdir())
        replace_release(files, PROJECT / "dist")
    print(*(f"dist/{path.name}" for path in files), "dist/SHA256SUMS", sep="\n")


if __name__ == "__main__":
    main()
