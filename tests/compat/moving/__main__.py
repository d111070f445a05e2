"""Import from each source under a load that writes all types and renews TTLs, switch over, and compare.

Then export, load the file into the same program, and compare again. Each source gets a new cluster of three
nodes.
"""

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Final

from respraft.config.values import MIB
from tests.compat.moving.move import Result, move
from tests.integration.cluster import Cluster

SOURCES: Final = ("redis-server", "redis-server-7.2", "redis-server-7.4", "redis-server-8.8", "valkey-server")


def main() -> int:
    """Return the exit code: 1 if there was a difference."""
    parser = argparse.ArgumentParser(prog="python -m tests.compat.moving", description=__doc__)
    parser.add_argument("sources", nargs="*", default=SOURCES, help="programs (default: %(default)s)")
    parser.add_argument("--keys", type=int, default=10_000, help="in the source (default: %(default)s)")
    parser.add_argument("--steps", type=int, default=200, help="of the load, after the copy is up to date")
    parser.add_argument("--ttl-ms", type=int, default=2000, help="of the keys and fields that are renewed")
    parser.add_argument("--seed", type=int, default=0, help="of the load")
    options = vars(parser.parse_args())
    sources = options.pop("sources")
    if missing := [program for program in sources if shutil.which(program) is None]:
        parser.error(f"not found: {', '.join(missing)}. Install them, or name the programs to use")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # End the servers, too.
    code = 0
    for program in sources:
        with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory) / "cluster") as cluster:
            result = move(program, cluster.start().wait_for_features(), Path(directory), **options)
            _show(program, result, max(_peak_bytes(cluster.pid(node)) for node in cluster.nodes))
        code |= bool(result.differences)
    return code


def _show(program: str, result: Result, node_bytes: int) -> None:
    verdict = "DIFFERENCES" if result.differences else "no difference"
    print(f"{program}: {result.keys} keys, {result.writes} commands meanwhile: {verdict}")
    for name, (took_s, size) in result.costs.items():
        print(f"  {name}: {took_s:.1f} s, {result.keys / took_s:.0f} keys/s, at most {size // MIB} MiB")
    print(f"  largest node: at most {node_bytes // MIB} MiB", *result.differences, sep="\n", flush=True)


def _peak_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) << 10


if __name__ == "__main__":
    sys.exit(main())
