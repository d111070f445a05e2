"""Builds the programs for Rust. `Cargo.lock` pins the driver."""

from pathlib import Path
from typing import Final

from tests.compat.applications.languages.builds import built
from tests.compat.applications.languages.scenarios import Program
from tests.compat.applications.languages.toolchains import require_version
from tests.integration.cluster import REPOSITORY

VERSION: Final = "1.100"


def executable(name: str) -> str:
    """Return the program of a file in `rust/src/bin/`."""
    return str(_build("rust", Path(__file__).parent / "rust") / name)


def example() -> str:
    return str(_build("rust-example", REPOSITORY / "examples" / "clients" / "rust") / "count")


def programs() -> list[Program]:
    return [Program("redis-rs", [executable("workloads")], ["writes", "messages"], needs_sentinel_ports=True)]


def _build(name: str, home: Path) -> Path:
    require_version(["cargo", "--version"], VERSION)
    target = REPOSITORY / "build" / "applications-cargo"  # Both packages share their compiled dependencies.
    command = ["cargo", "build", "--locked", "--config", "profile.dev.debug=0", "--target-dir", str(target)]
    built(name, [home / "src", *home.glob("Cargo.*")], command)
    return target / "debug"
