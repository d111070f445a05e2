"""Builds the programs for Go. `go.mod` pins the drivers."""

from pathlib import Path
from typing import Final

from tests.compat.applications.languages.builds import built
from tests.compat.applications.languages.scenarios import Program
from tests.compat.applications.languages.toolchains import require_version
from tests.integration.cluster import REPOSITORY

VERSION: Final = "1.27"

_SOURCES: Final = Path(__file__).parent / "go"


def executable(name: str) -> str:
    """Return the program of a directory in `go/`."""
    return str(_build("go", *_SOURCES.iterdir()) / name)


def single_file(source: Path) -> str:
    """Return the program of a file that lies elsewhere, built with the same drivers."""
    return str(_build(f"go-{source.stem}", source, *_SOURCES.glob("go.*")) / "drivers")


def example() -> str:
    home = REPOSITORY / "examples" / "clients" / "go"
    return str(_build("go-example", home / "main.go", *home.glob("go.*")) / "count")


def programs() -> list[Program]:
    command, workloads = [executable("workloads")], ["writes", "messages", "locks", "caches"]
    return [Program(library, command, workloads) for library in ("go-redis", "rueidis")]


def _build(name: str, *sources: Path) -> Path:
    require_version(["go", "version"], VERSION)
    return built(name, sources, ["go", "build", "-buildvcs=false", "-o", "bin/", "./..."]) / "bin"
