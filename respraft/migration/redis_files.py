"""Finds the files of Redis in a data directory, and decides what a start does with them. It changes nothing.

the node                                       the start
has never run, and founds a cluster alone      loads the files that Redis would load (`first_start.py`)
has never run, and is any other node           is refused
has run, or was restored or repaired           warns of files that it does not keep current
has swapped, and a Redis has written since     is refused: only the operator knows which data is right
finds the data of another instance             is refused: instances of Redis can share a `dir`, nodes cannot
"""

import os
import re
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from respraft.compat import FEATURE_LEVEL
from respraft.config import Config, ConfigError
from respraft.config.defaults import DATA_DIR, SAVE_POINTS
from respraft.config.file import content_of
from respraft.migration.known_files import KnownFiles
from respraft.migration.redis_directory import LOADED_NOTE, MANIFEST, Stamps, redis_in
from respraft.presence import exists, is_dir, is_file
from respraft.rdb.file_reader import fields_of
from respraft.rdb.primitives import as_integer
from respraft.shell import shell_words
from respraft.storage.files import NODE_DATA, File
from respraft.storage.interface import StartRefused
from respraft.storage.notes import ANY_FAILURE, Note

AOF_LAGS: Final = (
    "lacks all writes since the last save, which are in the Raft log. Send BGSAVE before you copy it. After "
    "a crash, start the node and save before you give the directory to Redis"
)


class Instance(msgspec.Struct):
    """What tells two instances of Redis in one `dir` apart."""

    dump: str
    aof: str
    address: str

    @classmethod
    def of(cls, config: Config) -> Instance:
        storage, address = config.storage, config.client.listen or config.client.unixsocket
        return cls(storage.rdb_name, f"{storage.appenddirname}/{storage.appendfilename}", address)


INSTANCE_NOTE: Final = Note(File.INSTANCE, Instance, ignores=ANY_FAILURE)


class RedisFiles(NamedTuple):
    """What a data directory has under the configured names."""

    rdb: Path | None
    aof: Path | None
    """A manifest, the single file of Redis before 7, or a directory that lacks the manifest."""

    @classmethod
    def of(cls, config: Config) -> RedisFiles:
        data_dir, storage = config.node.data_dir, config.storage
        rdb, directory = data_dir / storage.rdb_name, data_dir / storage.appenddirname
        manifest, single = directory / (storage.appendfilename + MANIFEST), data_dir / storage.appendfilename
        parts = list(directory.iterdir()) if exists(directory) else []
        # Redis 7 takes over a single file in two steps: it writes the manifest, and then moves the file.
        if _is_there(single) and (manifest not in parts or parts == [manifest]):
            aof: Path | None = single
        else:
            aof = manifest if manifest in parts else directory if parts or _is_broken(directory) else None
        return cls(rdb if _is_there(rdb) else None, aof)

    def aof_parts(self) -> list[Path]:
        """Return the files of the AOF that have data."""
        if self.aof is None:
            return []
        paths = [self.aof]
        if self.aof.suffix == MANIFEST:  # Other instances may share the directory.
            part = re.compile(re.escape(self.aof.stem) + r"(\.[0-9]+(\.(base|incr)\.(rdb|aof))?)?")
            paths = sorted(each for each in self.aof.parent.iterdir() if part.fullmatch(each.name))
        return [each for each in paths if is_file(each) and each.stat().st_size]

    @property
    def has_single_aof(self) -> bool:
        return self.aof is not None and self.aof.suffix != MANIFEST and is_file(self.aof)

    def with_data(self) -> list[Path]:
        return [*self.aof_parts(), *([self.rdb] if self.rdb and is_file(self.rdb) else [])]

    def stamps(self) -> Stamps:
        """Return what changes when Redis writes a file, but not when it is copied, by the file's name."""
        return {path.name: (path.stat().st_size, _saved_s(path)) for path in self.with_data()}


class Decision(NamedTuple):
    source: Path | None
    """What the start loads."""
    warnings: list[str]


def is_first_start(config: Config) -> bool:
    data_dir = config.node.data_dir
    was_member = bool(config.cluster.join) and any(data_dir.glob(File.SET_ASIDE))
    return not was_member and not any(
        exists(data_dir / name) for name in (*NODE_DATA, File.LOADED, File.REJOIN)
    )


def decide(config: Config) -> Decision:
    """Return what a start does now. Raises ConfigError if it is refused."""
    try:
        files = RedisFiles.of(config)
        if not is_first_start(config):
            _refuse_neighbour(config, files)
            _refuse_if_overtaken(config, files)
            return Decision(None, _unloaded(config, files))
        source = _chosen(config, files)
        if source is not None:
            _refuse_unless_alone(config, source)
            _refuse_second_load(config, files, source)
        other = files.aof if source == files.rdb else None
        warnings = [f"{other} is not loaded, because appendonly is no"] if other else []
        if source and source == files.aof:
            warnings.append(f"unlike in Redis, the AOF of a node {AOF_LAGS}")
        return Decision(source, _overlooked_node(config) + (warnings if source else _unloaded(config, files)))
    except OSError as error:
        problem = f"{error.filename} cannot be read: {error.strerror}"
        if not is_first_start(config):
            return Decision(None, [problem])
        raise ConfigError(
            f"{problem}. Let the user of the node read it, or move it away. Nothing was changed"
        ) from error


def save_points_of(config: Config, known: KnownFiles) -> str:
    """Return the `storage.save` that counts. Flags alone that replace a Redis get its default."""
    replaces_redis = config.storage.dbfilename or exists(config.node.data_dir / File.LOADED_FILES)
    has_default = replaces_redis and config.file is None and "storage.save" not in config.origins
    return "" if not known.may_renew(config) else SAVE_POINTS if has_default else config.storage.save


def foreign_files(data_dir: Path, files: RedisFiles, known: KnownFiles) -> list[Path]:
    """Return the files that were put back, or that a Redis has written since the load. Raises OSError."""
    if known.has_found:
        return list(filter(known.is_foreign, files.with_data()))
    return _written_by_redis(files, LOADED_NOTE.read(data_dir) or {})


def to_adopt(config: Config, *, even_if_older: bool) -> Path | None:
    """Return the files that replace the data of a node. None: it has their data. Raises ConfigError."""
    data_dir, files = config.node.data_dir, RedisFiles.of(config)
    _refuse_neighbour(config, files)
    foreign = foreign_files(data_dir, files, known := KnownFiles(data_dir))
    changed = {each if each == files.rdb else files.aof for each in foreign}
    source = changed.pop() if len(changed) == 1 else _chosen(config, files)
    if source is None:
        raise ConfigError(
            f"{data_dir} has neither {config.storage.rdb_name} nor an AOF. Give this command the file and "
            "the flags of the node. Nothing was changed"
        )
    if source == files.aof and config.storage.appendonly == "no":
        raise ConfigError(
            f"only {source} has changed, but appendonly is no. To load it, add --appendonly yes. Otherwise "
            "move it away. Nothing was changed"
        )
    _refuse_unless_alone(config, source)
    if foreign or even_if_older or is_first_start(config):
        return source
    if known.complete:
        return None
    raise ConfigError(
        f"no Redis has changed {source}, and the node may have newer data. Just start the node. To go back "
        "to the data of that file, add --even-if-older. Nothing was changed"
    )


def refuse_running_redis(data_dir: Path) -> None:
    if (pid := redis_in(data_dir)) is not None:
        raise StartRefused(
            f"a Redis (process {pid}) runs in {data_dir}, so its files may lack its writes. Stop it first, "
            "or try the node on a copy of the directory. Nothing was changed"
        )


def _chosen(config: Config, files: RedisFiles) -> Path | None:
    """Return what Redis would load. Refuse where it would leave data out, or where its setting is unknown."""
    (rdb, aof), appendonly = files, config.storage.appendonly
    if rdb and aof and not appendonly:
        raise ConfigError(
            f"there are both {rdb} and {aof}. Say which of them Redis has used: start with --appendonly yes "
            "for the AOF, or with --appendonly no for the RDB file. Nothing was changed"
        )
    source, other = (aof, rdb) if appendonly == "yes" or not (appendonly or rdb) else (rdb, aof)
    if other and not source:
        raise ConfigError(
            f"with appendonly {appendonly}, Redis would ignore {other} and start empty. To load it, start "
            f"once with --appendonly {'no' if other == rdb else 'yes'}. Or move it away. Nothing was changed"
        )
    if source is None or source == rdb:
        return source
    if is_dir(source):
        raise ConfigError(
            f"{source} has no {config.storage.appendfilename}.manifest. Give the node the appendfilename of "
            "Redis, or move the directory away. Nothing was changed"
        )
    changed_s = max([max(each.stat().st_mtime, _saved_s(each)) for each in files.aof_parts()], default=-1)
    if rdb and _is_own(rdb) and changed_s < _saved_s(rdb):
        raise ConfigError(
            f"respraft has written {rdb} after the last change of {aof}. To load the newer data, start once "
            f"with --appendonly no. To load the AOF, move {rdb.name} away. Nothing was changed"
        )
    return source


def _refuse_unless_alone(config: Config, source: Path) -> None:
    cluster = config.cluster
    imports = "move Redis's files away, start all nodes, and run `respraft import` before clients connect"
    grows = "start one node alone on these files, and then the others in empty directories with --join"
    if config.node.sharded or config.node.group:
        problem = f"a node of a sharded cluster cannot load it. Instead, {imports}"
    elif cluster.join or len(cluster.members) > 1:
        problem = f"only a node that founds a cluster alone can load it. Either {grows}. Or {imports}"
    elif not (cluster.init or config.awaits_init or cluster.members):
        problem = "this node waits for RAFT.CLUSTER INIT or JOIN. Set cluster.init = true, or move it away"
    elif 0 < cluster.feature_level_max < FEATURE_LEVEL:
        problem = f"loading needs feature level {FEATURE_LEVEL}. Remove cluster.feature_level_max"
    elif lists_other_nodes(config.node.data_dir / "nodes.conf"):
        problem = f"nodes.conf shows that it may be only one shard of a Redis Cluster. Instead, {imports}"
    else:
        return
    raise ConfigError(f"{source} has data of Redis, but {problem}. See docs/swap.md. Nothing was changed")


def lists_other_nodes(path: Path) -> bool:
    """Tell whether there is a nodes.conf of a Redis Cluster with several nodes. Raises ConfigError."""
    return _is_there(path) and len(re.findall(rb"(?m)^[0-9a-f]{40} ", content_of(path))) > 1


def _written_by_redis(files: RedisFiles, noted: Stamps) -> list[Path]:
    """Return the files that have changed since a note, other than by respraft."""
    stamps = files.stamps()
    return [
        each
        for each in files.with_data()
        if stamps.get(each.name) != noted.get(each.name) and not _is_own(each)
    ]


def _refuse_second_load(config: Config, files: RedisFiles, source: Path) -> None:
    known, noted = KnownFiles(config.node.data_dir), LOADED_NOTE.read(config.node.data_dir)
    is_behind = known.renews and not known.complete and any(map(known.is_own, files.with_data()))
    if (noted is not None or is_behind) and not _written_by_redis(files, noted or {}):
        raise ConfigError(
            f"a node has run beside {source}, and that node's data is gone. Put it back, or restore a "
            "backup. To load the file, which may lack the last writes, run `respraft adopt` with the same "
            "file and flags. Nothing was changed"
        )


def _refuse_neighbour(config: Config, files: RedisFiles) -> None:
    """Other file names mean another instance, if it also has another address, or data under these names."""
    data_dir, own = config.node.data_dir, Instance.of(config)
    noted = LOADED_NOTE.read(data_dir) or {}
    if (last := INSTANCE_NOTE.read(data_dir)) is not None:
        names = [each for each in (last.dump, last.aof) if each not in (own.dump, own.aof)]
        is_other = names and (
            last.address != own.address or foreign_files(data_dir, files, KnownFiles(data_dir))
        )
        remedy = f"delete {data_dir / File.INSTANCE}"
    else:  # 0.6.0 has noted only what it has loaded or saved.
        names = [
            each for each in noted if each != own.dump and not each.startswith(config.storage.appendfilename)
        ]
        names += [
            each.name
            for each in filter(KnownFiles(data_dir).is_own, data_dir.glob("*.rdb"))
            if each != files.rdb
        ]
        is_other = names and [each for each in _written_by_redis(files, noted) if each.name not in noted]
        remedy = "move the files with the new names away"
    if is_other:
        raise ConfigError(
            f"{data_dir} has the data of another instance, the one with {names[0]}. Nodes cannot share a "
            "`dir`: give this one its own, and move its files of Redis there. If it is the same instance "
            f"with other names, {remedy}. Nothing was changed"
        )


def _refuse_if_overtaken(config: Config, files: RedisFiles) -> None:
    data_dir, known = config.node.data_dir, KnownFiles(config.node.data_dir)
    noted, takes_turns = (
        LOADED_NOTE.read(data_dir),
        known.renews and (known.written_s or config.redis.has_file),
    )
    if (
        (noted is None and not takes_turns)
        or not exists(data_dir / File.LOG_MARK)
        or exists(data_dir / File.LOADED)
    ):
        return
    last_write_s = int((data_dir / File.LOG_MARK).stat().st_mtime)
    if known.complete and known.written_s:  # A copy of the directory may have changed the time of the mark.
        last_write_s = min(last_write_s, known.written_s)
    for path in _written_by_redis(files, noted or {}):
        # A node's AOF gets commands only from a Redis, whatever the clocks say.
        is_appended = path.suffix == ".aof" and any(map(known.is_own, files.aof_parts()))
        if is_appended or (_saved_s(path) if path == files.rdb else path.stat().st_mtime) >= last_write_s:
            doubt = "" if known.complete else " Unless you made an export, Redis may lack writes of the node."
            raise ConfigError(
                f"Redis has written {path} after this node's last write.{doubt} To go on with the data of "
                "Redis, run `respraft adopt` with the same file and flags, which sets the node's data aside. "
                "To go on with the node's data, move the files of Redis away. Nothing was changed"
            )


def _overlooked_node(config: Config) -> list[str]:
    """For Redis, `--dir .` or a redis.conf without `dir` changes nothing. For a node it is another place."""
    inner = config.node.data_dir / DATA_DIR
    if not os.path.lexists(inner / File.LOG_MARK):
        return []
    remedy = f"To use it, give `--dir {shell_words(inner)}`"
    return [f"{inner} has the data of a node, which this start does not use. {remedy}"]


def _unloaded(config: Config, files: RedisFiles) -> list[str]:
    """Return warnings about files that somebody may take for the node's data."""
    data_dir = config.node.data_dir
    found = [path for path in files if path] or sorted(
        [*data_dir.glob("*.rdb"), *data_dir.glob("appendonly*")]
    )[:1]
    known = KnownFiles(data_dir)
    renews_aof = config.storage.appendonly == "yes" and known.may_renew(config) and not files.has_single_aof
    renews_dump = renews_aof or save_points_of(config, known) or (files.rdb and known.is_own(files.rdb))
    return [
        f"{path} has the data from before the swap, and this node does not keep it current. Do not import it "
        "or use it as a backup. The way back to Redis is in docs/swap.md"
        if _predates_swap(data_dir, files, path)
        else f"this node neither loads {path} nor keeps it current. `respraft import` gets its data, but "
        "overwrites keys with the same names. `respraft export` writes current files for Redis"
        for path in found
        if not (path == files.rdb and renews_dump) and not (path == files.aof and renews_aof)
    ]


def _predates_swap(data_dir: Path, files: RedisFiles, path: Path) -> bool:
    """Tell whether the RDB file or the AOF is as the first start has found it."""
    if not (noted := LOADED_NOTE.read(data_dir)):
        return False
    stamps, parts = files.stamps(), files.aof_parts() if path == files.aof else [path]
    return all(each.name in noted and stamps.get(each.name) == noted[each.name] for each in parts)


def _is_own(path: Path) -> bool:
    """Tell whether any node or `export` has written an RDB file."""
    return b"respraft-ver" in fields_of(path)


def _saved_s(path: Path) -> int:
    """Return the Unix time of the data in an RDB file; 0 for other files."""
    return as_integer(fields_of(path).get(b"ctime", b"")) or 0


def _is_there(path: Path) -> bool:
    return exists(path) or path.is_symlink()


def _is_broken(path: Path) -> bool:
    """A link may lead to a disk that is not mounted."""
    return path.is_symlink() and not exists(path)
