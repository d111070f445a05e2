"""JSON and search on one node, with 10,000 and 100,000 documents: `python -m benchmarks.search`.

Set OMP_NUM_THREADS=1, so that NumPy and faiss have one core, as a node has. `--box` measures the queries of a
search box instead, beside SQLite.
"""

import argparse
import json
import random
import shlex
import sqlite3
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from importlib import import_module
from itertools import cycle, islice
from pathlib import Path
from string import ascii_lowercase
from typing import Any, Final

import numpy as np

from benchmarks.groups import PIPELINE, SETTINGS, UNSHARDED, Subject
from benchmarks.machine import end_servers_on_sigterm, family_cpu_seconds, wait_until_quiet
from benchmarks.peers import installation
from benchmarks.table import markdown
from respraft import version
from respraft.net.client import packed
from tests.integration.cluster import PATIENT, Cluster, merged

ROUNDS: Final = 7
DIMENSIONS: Final = 768
QUERIES: Final = 10
FIELDS: Final = {f"field{number}": "v" * 36 if number % 4 else number * 1.5 for number in range(24)}
"""About 1 KB."""

SIZES: Final = (5_000, 50_000)
BOX_ROUNDS_MIN: Final = 3
BOX_ROW_S: Final = 3.0
WORKER_END_S: Final = 0.02
PRODUCT: Final = {"text": "TEXT", "brand": "TAG", "kind": "TAG SORTABLE", "price": "NUMERIC"}
_GROUPED: Final = (
    "FT.AGGREGATE i * GROUPBY 1 @{} REDUCE COUNT 0 REDUCE AVG 1 @price",
    "SELECT {0}, count(*), avg(price) FROM p GROUP BY {0}",
)
_RANKED: Final = ("FT.SEARCH i '{}'", "SELECT * FROM f WHERE f MATCH '{}' ORDER BY rank LIMIT 10")
BOX: Final = [
    (title, command.format(word), "" if "%" in word else sql.format(word))
    for title, (command, sql), word in (
        ("fuzzy word, one edit", _RANKED, "%keybord%"),
        ("fuzzy word, two edits", _RANKED, "%%keybord%%"),
        ("rare word and a prefix", _RANKED, "keyboard k*"),
        ("BM25 of a common word", _RANKED, "common"),
        ("GROUPBY", _GROUPED, "brand"),
        ("GROUPBY, SORTABLE", _GROUPED, "kind"),
        ("JSON: GROUPBY", _GROUPED, "brand"),
        ("JSON: GROUPBY, SORTABLE", _GROUPED, "kind"),
    )
]
"""The queries of a search box: a title, the command, and the same for SQLite."""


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


def products(count: int) -> list[dict[str, Any]]:
    """Return documents with ten of 20,000 words. 80 % also have *common*, and five have *keyboard*."""
    rng = random.Random(0)
    words = cycle(["".join(rng.choices(ascii_lowercase, k=rng.randint(4, 10))) for _ in range(20_000)])
    made = []
    for number in range(count):
        text = [*islice(words, 10), *["common"] * rng.choice([0, 1, 1, 1, 2]), *["keyboard"] * (number < 5)]
        tags = {name: f"{name}{rng.randrange(20)}" for name in ("brand", "kind")}
        made.append({"text": " ".join(text), **tags, "price": rng.randrange(1000)})
    return made


def in_sqlite(made: list[dict[str, Any]]) -> sqlite3.Connection:
    database = sqlite3.connect(":memory:")
    database.executescript(
        "CREATE TABLE p (text, brand, kind, price); CREATE VIRTUAL TABLE f USING fts5(text)"
    )
    database.executemany("INSERT INTO p VALUES (:text, :brand, :kind, :price)", made)
    database.executescript("INSERT INTO f SELECT text FROM p")
    return database


def in_node(
    stack: ExitStack, installed: Path | None, kind: str, made: list[dict[str, Any]]
) -> tuple[Any, int]:
    """Return a client and the process id of a new node that has stored some products."""
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    environment = {"PYTHONPATH": str(installed), "PYTHONSAFEPATH": "1"} if installed else {}
    cluster = Cluster(directory, nodes=1, settings=merged(PATIENT, SETTINGS), environments={1: environment})
    stack.enter_context(cluster).start()
    client = stack.enter_context(cluster.client(1, socket_timeout=60, protocol=2))
    fields = [f"$.{name} AS " * (kind == "JSON") + f"{name} {rest}" for name, rest in PRODUCT.items()]
    client.execute_command(*f"FT.CREATE i ON {kind} SCHEMA {' '.join(fields)}".split())
    pipeline = client.pipeline(transaction=False)
    for number, product in enumerate(made, 1):
        if kind == "JSON":
            pipeline.execute_command("JSON.SET", f"product:{number}", "$", json.dumps(product))
        else:
            pipeline.hset(f"product:{number}", mapping=product)
        if number % PIPELINE == 0 or number == len(made):
            pipeline.execute()
    client.execute_command("RAFT.SNAPSHOT", "NOW")
    return client, cluster.pid(1)


def time_query(client: Any, pid: int, command: str) -> list[float]:
    """Return the seconds of a query, its processor time with a worker, and that of the event loop."""

    def loop_s() -> float:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9

    whole_before_s, before_s = family_cpu_seconds([pid]), loop_s()
    took_s, on_loop_s = seconds(partial(client.execute_command, *shlex.split(command))), loop_s() - before_s
    time.sleep(WORKER_END_S)
    return [took_s, family_cpu_seconds([pid]) - whole_before_s, on_loop_s]


def search_box(kind: str, only: str, against: Path | None) -> Iterator[list[str]]:
    """Yield the rows of `BOX` for one kind of documents. Sizes and versions take turns."""
    rows = [row for row in BOX if only in row[0] and ("JSON" in row[0]) == (kind == "JSON")]
    with ExitStack() as stack:
        made = [products(count) for count in (SIZES if rows else ())]
        versions = [None, against] if against else [None]
        nodes = [in_node(stack, installed, kind, each) for installed in versions for each in made]
        databases = [stack.enter_context(closing(in_sqlite(each))) for each in made]
        wait_until_quiet([pid for _, pid in nodes])
        for title, command, sql in rows:
            replies = [client.execute_command(*shlex.split(command)) for client, _ in nodes]
            assert replies[:2] == replies[-2:], f"the versions reply differently to {command}"
            rounds: list[list[list[float]]] = []
            end_s = time.monotonic() + BOX_ROW_S
            while len(rounds) < BOX_ROUNDS_MIN or time.monotonic() < end_s:
                rounds.append([time_query(*node, command) for node in nodes])
            medians_ms = 1000 * np.median(rounds, axis=0)
            peer = [f"{_sqlite_ms(database, sql):.1f}" for database in databases if sql]
            yield [title, *_cells(*medians_ms[:2]), "; ".join(peer)]
            if against:
                yield ["  earlier", *_cells(*medians_ms[2:]), ""]


def _sqlite_ms(database: sqlite3.Connection, sql: str) -> float:
    return 1000 * statistics.median(
        [seconds(lambda: database.execute(sql).fetchall()) for _ in range(ROUNDS)]
    )


def _cells(small_ms: Any, large_ms: Any) -> list[str]:
    pairs = zip(small_ms, large_ms, strict=True)
    return [f"{small:.1f}; {large:.1f} ({large / small:.1f})" for small, large in pairs]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000, help="of the larger index")
    parser.add_argument("--vectors", type=int, nargs="*", default=[10_000, 100_000], help="of each index")
    parser.add_argument(
        "--box",
        nargs="?",
        const="",
        metavar="TEXT",
        help="measure a search box instead: the rows with this text",
    )
    parser.add_argument(
        "--against", type=installation, help="with --box: also the respraft that is installed there"
    )
    options = parser.parse_args()
    end_servers_on_sigterm()
    print(f"respraft {version.VERSION} ({version.kind()})")
    if options.box is None:
        json_and_vectors(options.documents, options.vectors)
        return
    print(
        f"Each cell has the median for {SIZES[0]:,} and for {SIZES[1]:,} documents, and their ratio.",
        flush=True,
    )
    rows = [row for kind in ("HASH", "JSON") for row in search_box(kind, options.box, options.against)]
    print(
        markdown(
            [["query", "ms", "processor ms", "event loop ms", f"SQLite {sqlite3.sqlite_version} ms"], *rows]
        )
    )


def json_and_vectors(large: int, vectors: list[int]) -> None:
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
