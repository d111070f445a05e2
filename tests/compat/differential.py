"""Compare randomly generated commands with Redis for a long time: `make differential MINUTES=60`.

Each round runs the differential tests of all command groups with a new seed. The first difference ends the
run, and the command that repeats its round is printed.
"""

import argparse
import os
import random
import subprocess
import sys
import time
from typing import Final

from tests.plugin import NEW_SEEDS

TESTS: Final = ("tests/unit/commands", "tests/unit/lua", "tests/integration/test_wire.py", "-m", "hypothesis")
SEEDS: Final = 1 << 32


def main() -> int:
    """Return the exit code: 1 if there was a difference."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat.differential", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1, help="no round begins after this time")
    parser.add_argument("--seed", type=int, help="run only the round with this seed")
    options, pytest_options = parser.parse_known_args()
    end = time.monotonic() + 60 * options.minutes
    rounds = 0
    while not rounds or (options.seed is None and time.monotonic() < end):
        seed = random.randrange(SEEDS) if options.seed is None else options.seed
        print(f"seed {seed}", flush=True)
        if not _run(seed, pytest_options):
            print(f'Repeat this round with: make differential ARGS="--seed {seed}"')
            return 1
        rounds += 1
    print(f"No difference in {rounds} rounds.")
    return 0


def _run(seed: int, pytest_options: list[str]) -> bool:
    """Run all tests once; tell whether they passed."""
    command = [sys.executable, "-m", "pytest", "-q", "-x", *TESTS, *pytest_options]
    profile = (f"--hypothesis-profile={NEW_SEEDS}", f"--hypothesis-seed={seed}")
    environment = os.environ | {"RESPRAFT_REQUIRE_TOOLS": "1"}
    return subprocess.run([*command, *profile], env=environment).returncode == 0


if __name__ == "__main__":
    sys.exit(main())
