"""MEMORY DOCTOR, MALLOC-STATS, PURGE and STATS: the memory of this node's process.

The data is on disk, and memory has the parts that were used recently. So these numbers say little about the
size of the data.
"""

from typing import Final

from respraft.config.memory import resident_bytes
from respraft.engine.catalog.definition import LOADING, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.resp.replies import OK, Reply, Verbatim
from respraft.server.commands.info import client_bytes, human
from respraft.server.commands.views import ClientView, ServerView
from respraft.status.memory import peak_bytes, release_free_memory

_HELP: Final = (
    "DOCTOR",
    "    Return memory problems reports.",
    "MALLOC-STATS",
    "    Return internal statistics report from the memory allocator.",
    "PURGE",
    "    Attempt to purge dirty pages for reclamation by the allocator.",
    "STATS",
    "    Return information about the memory usage of the server.",
    "USAGE <key> [SAMPLES <count>]",
    "    Return memory in bytes used by <key> and its value. Nested values are",
    "    sampled up to <count> times (default: 5, 0 means sample all).",
)


@command("MEMORY|DOCTOR", arity=2)
def doctor(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Say what takes memory, and which setting limits it."""
    most = server.config.client.output_buffer_bytes_max
    held = client_bytes(server)
    advice = (
        "Some clients read their replies too slowly. CLIENT LIST shows them: omem is large."
        if held > most // 2
        else "No problem was found."
    )
    text = (
        f"This process has {human(resident_bytes())} of memory, and had {human(peak_bytes())} at most. "
        f"Unread replies and waiting requests of clients take {human(held)}; the limit is {human(most)} "
        f"(client.output_buffer_bytes_max). The data is on disk. {advice}"
    )
    return Verbatim("txt", text.encode())


@command("MEMORY|MALLOC-STATS", arity=2, differs=True)
def malloc_stats(_server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Reply that there are no allocator statistics."""
    return b"Stats not supported for the current allocator"


@command("MEMORY|PURGE", arity=2)
def purge(_server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return free memory to the kernel."""
    release_free_memory()
    return OK


@command("MEMORY|STATS", arity=2, differs=True)
def stats(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Describe the memory of the process. The data is on disk, so `dataset.bytes` is 0."""
    resident, peak = resident_bytes(), peak_bytes()
    return {
        b"peak.allocated": peak,
        b"total.allocated": resident,
        b"startup.allocated": server.stats.startup_bytes,
        b"replication.backlog": 0,
        b"clients.slaves": 0,
        b"clients.normal": client_bytes(server),
        b"cluster.links": 0,
        b"aof.buffer": 0,
        b"lua.caches": 0,
        b"functions.caches": 0,
        b"overhead.db.hashtable.lut": 0,
        b"overhead.db.hashtable.rehashing": 0,
        b"overhead.total": resident,
        b"db.dict.rehashing.count": 0,
        b"keys.count": sum(size.keys for size in server.stats.database_sizes().values()),
        b"keys.bytes-per-key": 0,
        b"dataset.bytes": 0,
        b"dataset.percentage": 0.0,
        b"peak.percentage": 100 * resident / peak if peak else 100.0,
        b"allocator.allocated": resident,
        b"allocator.active": resident,
        b"allocator.resident": resident,
        b"allocator.muzzy": 0,
        b"allocator-fragmentation.ratio": 1.0,
        b"allocator-fragmentation.bytes": 0,
        b"allocator-rss.ratio": 1.0,
        b"allocator-rss.bytes": 0,
        b"rss-overhead.ratio": 1.0,
        b"rss-overhead.bytes": 0,
        b"fragmentation": 1.0,
        b"fragmentation.bytes": 0,
    }


@command("MEMORY|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("MEMORY", _HELP, server.compat)
