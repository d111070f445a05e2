"""The file of `--json`. Each program writes its own sections, so one file can hold a whole published run."""

import json
from pathlib import Path
from typing import Any

from benchmarks.workload import Measurement
from respraft.cli.inspection.bench import Figures

Document = dict[str, Any]


def load(path: Path) -> Document:
    """Return the sections of a file, or none if it does not exist."""
    document: Document = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    return document


def store(path: Path | None, **sections: object) -> None:
    """Replace these sections of a file, if there is one, and keep the others."""
    if path:
        path.write_text(json.dumps(load(path) | sections, indent=1) + "\n", encoding="utf-8")


def measurements(document: Document) -> list[Measurement]:
    """Return the runs of `python -m benchmarks`."""
    runs = document.get("measurements", [])
    return [Measurement(**{**one, "figures": Figures(**one["figures"])}) for one in runs]
