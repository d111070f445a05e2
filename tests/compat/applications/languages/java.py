"""Builds the programs for Java with Maven, and returns the commands that run them."""

import subprocess
import time
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.languages.builds import built
from tests.compat.applications.languages.toolchains import require_version
from tests.integration.cluster import REPOSITORY

NEEDS_JAVA: Final = pytest.mark.requires_tool("mvn", "javac")

_LIGHT: Final = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m")
"""Several JVMs share the host with three nodes."""

_WITH_CLASSPATH: Final = ("compile", "dependency:build-classpath", "-Dmdep.outputFile=target/classpath")

_RETRY_PAUSES_S: Final = (2, 5, 10)


def program(main_class: str, directory: Path) -> list[str]:
    """Return the command for a class of `java/`. Its temporary files go into `directory`."""
    target = _target("java", Path(__file__).with_suffix(""), *_WITH_CLASSPATH)
    return [*_jvm(directory), "-cp", _classpath(target), f"drivers.{main_class}"]


def sample(directory: Path) -> list[str]:
    """Return the command for `examples/clients/java`. Its temporary files go into `directory`."""
    target = _target("java-sample", REPOSITORY / "examples/clients/java", "package")
    return [*_jvm(directory), "-jar", str(target / "shop-1.jar")]


def lettuce(version: str, directory: Path) -> list[str]:
    """Return the command for `lettuce/` with a version of Lettuce. Temporary files go into `directory`."""
    goals = (*_WITH_CLASSPATH, f"-Dlettuce.version={version}.RELEASE")
    target = _target(f"lettuce-{version}", Path(__file__).with_name("lettuce"), *goals)
    return [*_jvm(directory), "-cp", _classpath(target), "Idle"]


def _classpath(target: Path) -> str:
    return f"{target / 'classes'}:{(target / 'classpath').read_text()}"


def _jvm(directory: Path) -> list[str]:
    return ["java", *_LIGHT, f"-Djava.io.tmpdir={directory}"]


@cache
def _target(name: str, project: Path, *goals: str) -> Path:
    """Try again after a failure, because downloads fail now and then."""
    require_version(["javac", "-version"], "25")
    sources = [project / "pom.xml", project / "src"]
    # Without --update-snapshots, Maven remembers a failed download for a day.
    command = ["mvn", "--batch-mode", "--quiet", "--update-snapshots", *goals]
    for pause_s in _RETRY_PAUSES_S:
        try:
            return built(name, sources, command) / "target"
        except subprocess.CalledProcessError:
            time.sleep(pause_s)
    return built(name, sources, command) / "target"
