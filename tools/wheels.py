"""Check that no supported platform needs a compiler to install the dependencies: `make test-wheels`.

The answer depends on the package index, so this runs before a release and not for each commit.
"""

import subprocess
import sys
from itertools import product

from respraft.version import PYTHONS
from tools.release import GLIBC_MINOR
from tools.source import PROJECT


def resolve(*options: str, requirements: str = "") -> str:
    """Return the versions that an installation would get. If there are none, exit after uv has said why."""
    words = [sys.executable, "-m", "uv", "pip", "compile", "--quiet", *options]
    done = subprocess.run(words, cwd=PROJECT, input=requirements, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.exit(done.returncode)
    return done.stdout


def main() -> None:
    """Check each platform, with the tested versions and with the newest."""
    for machine, python, pins in product(("aarch64", "x86_64"), PYTHONS, (["-c", "constraints.txt"], [])):
        print(machine, python, *pins)
        target = f"--python-version={python}", f"--python-platform={machine}-manylinux_2_{GLIBC_MINOR}"
        # Two steps, because pip takes the newest version even if only an older one has a wheel.
        chosen = resolve("pyproject.toml", "--extra=s3", "--extra=test", *pins, *target)
        resolve("-", "--no-deps", "--only-binary=:all:", *target, requirements=chosen)
    print("Each dependency has a wheel.")


if __name__ == "__main__":
    main()
