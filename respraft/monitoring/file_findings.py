"""Findings about the dump and the AOF that nodes keep for Redis."""

from collections.abc import Iterator, Sequence

from respraft.migration.redis_files import AOF_LAGS
from respraft.status.findings import Finding, Kind, age_text
from respraft.status.node_view import FilesStatus, NodeView


def file_findings(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for node in nodes:
        if node.files is not None:
            for kind, text in (*_saves(node.name, node.files), *_settings(node.name, node.files)):
                yield Finding(kind, text, node.name)


def _saves(name: str, files: FilesStatus) -> Iterator[tuple[Kind, str]]:
    if files.foreign:
        yield (
            Kind.DUMP_NOT_LOADED,
            f"{files.foreign} in the directory of {name} was put back, or written by Redis. The node does "
            "not serve its data, and does not replace it by itself. To load it, stop all nodes, and run "
            "`respraft adopt` with this node's file and flags. To keep the present data, move the file away.",
        )
    elif files.failure:
        yield Kind.SAVE_FAILING, f"A save of {name} is due, but fails, so its dump is old: {files.failure}."
    elif files.late_ms and not files.has_single_aof:
        yield (
            Kind.SAVE_LATE,
            f"A save of {name} has been due for {age_text(files.late_ms)}. A node saves only while it is "
            "ready, and for at most a tenth of the time. For a current dump, send it BGSAVE.",
        )
    if files.has_saved_nothing:
        yield (
            Kind.SAVE_WITHOUT_DUMP,
            f"A client has sent SAVE or BGSAVE to {name}, which keeps no dump.rdb, so that has made no "
            "backup. Set storage.dbfilename, or use `respraft backup`.",
        )


def _settings(name: str, files: FilesStatus) -> Iterator[tuple[Kind, str]]:
    if files.awaits_opt_in:
        yield (
            Kind.FILES_NOT_RENEWED,
            f"The directory of {name} is from 0.6.0 or older, so the node ignores `save` points, and does "
            "not save when it stops. Its dump and its AOF have old data. To opt in, start it with "
            "--storage-renew-files yes.",
        )
    elif files.has_single_aof:
        yield (
            Kind.AOF_OF_REDIS_6,
            f"The AOF of {name} is the single file of Redis 6, which cannot read newer files. So the node "
            "renews nothing by itself, and Redis would serve old data. Move that file away, and send BGSAVE, "
            "which writes files for Redis 7.0 or later.",
        )
    elif files.aof_ages:
        yield (
            Kind.FILES_NOT_RENEWED,
            f"The AOF of {name} does not get each write, and no save point renews it, so a copy of it is "
            "old. Set `save` and `appendonly yes`.",
        )
    elif files.renews_aof:
        yield Kind.AOF_LAGS, f"The AOF of {name} {AOF_LAGS}."
