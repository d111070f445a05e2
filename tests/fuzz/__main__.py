"""Search for bytes that break a target, with atheris: `python -m tests.fuzz requests -max_total_time=600`.

The options are those of libFuzzer. Inputs that reach new code are kept in build/fuzz/TARGET. An input that
breaks the target is kept in build/fuzz. Move it to corpus/TARGET, so that the tests run it from then on.
"""

import importlib
import logging
import sys
from pathlib import Path
from typing import Any, Final

CORPUS: Final = Path(__file__).parent / "corpus"
FOUND: Final = Path("build/fuzz")

WATCHED: Final = {
    "requests": ["respraft.resp", "respraft.engine", "respraft.commands", "respraft.keyspace"],
    "frames": ["respraft.peer", "respraft.raft", "respraft.replica"],
    "notices": ["respraft.server", "respraft.monitoring"],
    "files": ["respraft.rdb", "respraft.migration"],
    "rows": ["respraft.rdb", "respraft.replica", "respraft.storage"],
    "json": ["respraft.json"],
    "paths": ["respraft.json"],
    "queries": ["respraft.search"],
    "steps": ["respraft.search", "respraft.commands.search"],
}
"""The code in which atheris looks for new ways, by target. Each module costs time at the start."""


def main() -> None:
    """Run until a time limit, a failure or Ctrl-C."""
    name, *options = sys.argv[1:] or [""]
    if name not in WATCHED:
        sys.exit(f"name a target: {', '.join(WATCHED)}")
    atheris: Any = importlib.import_module("atheris")  # Only this program needs it.
    with atheris.instrument_imports(include=WATCHED[name]):
        target = importlib.import_module("tests.fuzz.targets").TARGETS[name]
    (FOUND / name).mkdir(parents=True, exist_ok=True)
    logging.disable()
    words = [
        sys.argv[0],
        str(FOUND / name),
        str(CORPUS / name),
        f"-artifact_prefix={FOUND}/{name}-",
        *options,
    ]
    atheris.Setup(words, target)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
