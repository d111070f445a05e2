"""JSON and search on one node, with 10,000 and 100,000 documents: `python -m benchmarks.search`.

Set OMP_NUM_THREADS=1, so that NumPy and faiss have one core, as a node has.
"""

import argparse
import json
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import numpy as np

from benchmarks.groups import UNSHARDED, Subject
from benchmarks.machine import end_servers_on_sigterm
from respraft import version
from respraft.net.client import packed

ROUNDS: Final = 7
DIMENSIONS: Final = 768
QUERIES: Final = 10
FIELDS: Final = {f"field{number}": "v" * 36 if number % 4 else number * 1.5 for number in range(24)}
"""About 1 KB."""


def send(subject: Subject, commands: Iterable[list[Any]]) -> float:
    """Return the seconds for commands whose replies have one line."""
    return subject.send({1: [packed(args) for args in commands]})


def seconds(call: Callable[[], object]) -> float:
    began_s = time.perf_counter()
    call()
    return time.perf_counter() - began_s


def compare(title: str, own: Callable[[], float], peer: Callable[[], float]) -> None:
    """Print the ratio of two times, which are measured in turns."""
    pairs = [(own(), peer()) for _ in range(ROUNDS)]
    ratios = [mine / other for mine, other in pairs]
    times = " and ".join(f"{1000 * statistics.median(each):.1f}" for each in zip(*pairs, strict=True))
    spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    print(f"{title}: {spread} times the time; {times} ms", flush=True)


@contextmanager
def longest_wait(subject: Subject, *command: str) -> Iterator[None]:
    """Print how long another client has waited at most."""
    waits_s, ended = [], threading.Event()

    def probe() -> None:
        while not ended.wait(0.002):
            waits_s.append(seconds(lambda: client.execute_command(*command)))

    with subject.cluster[1].client(1) as client:
        client.ping()  # A new connection takes several round trips.
        thread = threading.Thread(target=probe)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
    print(f"  the slowest {command[0]} of another client took {1000 * max(waits_s):.0f} ms", flush=True)


def documents(subject: Subject, client: Any, end: int) -> None:
    """Index documents of which ten share a tag, and all share another."""
    prefix = f"{end}:"
    texts = (json.dumps({"t": f"t{n // 10}", "all": "x", **FIELDS}) for n in range(end))
    send(subject, (["JSON.SET", f"{prefix}{n}", "$", text] for n, text in enumerate(texts)))
    began_s = time.perf_counter()
    with longest_wait(subject, "SET", "probe", "1"):
        client.execute_command(
            *f"FT.CREATE {end} ON JSON PREFIX 1 {prefix} SCHEMA $.t AS t TAG $.all AS all TAG".split()
        )
        while client.ft(str(end)).info()["indexing"]:
            time.sleep(0.05)
        print(f"An index over {end:,} documents was built in {time.perf_counter() - began_s:.1f} s")


def nearest(subject: Subject, client: Any, count: int) -> None:
    """Compare KNN with a product of NumPy and with the flat index of faiss. All have one thread."""
    rng, name = np.random.default_rng(0), f"vectors{count}"
    schema = f"v VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
    client.execute_command(*f"FT.CREATE {name} PREFIX 1 {name}: SKIPINITIALSCAN SCHEMA {schema}".split())
    rows = rng.standard_normal((count + QUERIES, DIMENSIONS), np.float32)
    rows /= np.linalg.norm(rows, axis=1, keepdims=True)
    queries, rows = rows[:QUERIES], rows[QUERIES:]
    send(subject, (["HSET", f"{name}:{n}", "v", row.tobytes()] for n, row in enumerate(rows)))
    subject.flush()

    def search(query: Any) -> list[int]:
        args = ["FT.SEARCH", name, "*=>[KNN 10 @v $q]", "NOCONTENT", "PARAMS", 2, "q", query.tobytes()]
        return sorted(int(key.split(b":")[1]) for key in client.execute_command(*args)[1:])

    def with_numpy(query: Any) -> list[int]:
        return sorted(np.argpartition(-(rows @ query), 10)[:10].tolist())

    def own() -> float:
        took_s = 0.0
        for query in queries:
            rows[changed := int(rng.integers(count))] *= -1
            client.hset(f"{name}:{changed}", "v", rows[changed].tobytes())
            took_s += seconds(partial(search, query))
        return took_s

    peers: dict[str, Callable[[Any], object]] = {"NumPy": with_numpy}
    with suppress(ImportError):
        flat = import_module("faiss").IndexFlatIP(DIMENSIONS)
        flat.add(rows)
        peers["faiss"] = lambda query: flat.search(query[None], 10)
    with longest_wait(subject, "GET", "probe"):
        print(f"The first KNN among {count:,} vectors: {seconds(partial(search, queries[0])):.2f} s")
    with longest_wait(subject, "GET", "probe"):
        own()
    for peer, find in peers.items():
        title = f"{QUERIES} KNN among {count:,} vectors, each after a write, to {peer}"
        compare(title, own, partial(seconds, partial(_each, find, queries)))
    assert _each(search, queries) == _each(with_numpy, queries)
    client.execute_command("FT.DROPINDEX", name)


def _each(find: Callable[[Any], object], queries: Any) -> list[object]:
    return [find(query) for query in queries]


def counter(client: Any) -> None:
    """Compare a change of a small field beside a long text, with and without an index."""
    client.execute_command(
        *[
            "FT.CREATE",
            "texts",
            "PREFIX",
            1,
            "text:",
            "SKIPINITIALSCAN",
            "SCHEMA",
            "t",
            "TEXT",
            "n",
            "NUMERIC",
        ]
    )

    def increments(key: str) -> Callable[[], float]:
        client.hset(key, "t", " ".join(f"word{n:05}" for n in range(4000)))
        return lambda: seconds(lambda: [client.hincrby(key, "n") for _ in range(200)])

    compare(
        "200 HINCRBY beside 40 KB of indexed text, to no index", increments("text:1"), increments("plain")
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000, help="of the larger index")
    parser.add_argument("--vectors", type=int, nargs="*", default=[10_000, 100_000], help="of each index")
    large, vectors = (options := parser.parse_args()).documents, options.vectors
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()})")
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        subject = Subject(stack, Path(directory), UNSHARDED, pinned=False)
        client = stack.enter_context(subject.cluster[1].client(1, socket_timeout=60, protocol=2))
        text, keys = json.dumps(FIELDS), range(10_000)

        def writes(name: str, *rest: str) -> Callable[[], float]:
            return lambda: send(subject, ([name, f"{name}{n}", *rest] for n in keys))

        def reads(name: str) -> Callable[[], float]:  # Their replies have two lines.
            return lambda: subject.send({1: [packed([name, f"{name[:-3]}SET{n}"]) for n in keys]}, lines=2)

        def queries(index: int) -> Callable[[], float]:
            query = f"FT.SEARCH {index} @all:{{x}}@t:{{t%d}} NOCONTENT"
            return lambda: seconds(lambda: [client.execute_command(*(query % n).split()) for n in range(100)])

        compare("10,000 JSON.SET of 1 KB, to SET", writes("JSON.SET", "$", text), writes("SET", text))
        compare("10,000 JSON.GET, to GET", reads("JSON.GET"), reads("GET"))
        for count in (10_000, large):
            documents(subject, client, count)
        subject.flush()
        compare(f"100 queries with ten matches among {large:,}, to 10,000", queries(large), queries(10_000))
        counter(client)
        for count in vectors:
            nearest(subject, client, count)


if __name__ == "__main__":
    main()
