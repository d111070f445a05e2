"""Make the settings of a node from the directives of Redis, or refuse all that cannot hold."""

import contextlib
import difflib
import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from respraft.cli.redis_conf.syntax import Directive, Includes, as_bytes
from respraft.cli.redis_conf.table import REPEATED, SEVERAL_VALUES, TABLE, Kind, Rule, rule_of
from respraft.commands.internal import INT32_MAX, REPLICATED, Limits, parse_setting
from respraft.compat import CURRENT
from respraft.config import MIB, REQUIRED, ConfigError, is_loopback
from respraft.config.conversion import converted
from respraft.config.file import content_of
from respraft.config.keys import BIND, KEYS, PORT, Given
from respraft.config.loader import Translated, host_of, parse
from respraft.config.schema import OfRedis, save_points
from respraft.config.values import PORT_MAX
from respraft.daemon.raft_access import missing_rules
from respraft.engine.acl.rules import User, changed
from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.table import CommandTable
from respraft.keyspace.rows.record import DATABASES
from respraft.logs import printable
from respraft.migration.redis_files import lists_other_nodes
from respraft.resp.errors import ReplyError
from respraft.server.commands.acl_file import BadLine, UserLines
from respraft.server.commands.settings import SETTINGS

REFUSALS_MAX: Final = 100
"""Lines of the error. A file with more is no redis.conf."""

_PEER_TLS: Final = ("tls-replication", "tls-cluster")
_ADDRESSES_MAX: Final = 16
"""Of `bind`, as in Redis."""

_SIZE: Final = Limits(0, 1 << 64, is_size=True)
_COUNT: Final = Limits(0, INT32_MAX)
_EVICTION: Final = re.compile(r"(allkeys|volatile)-(lru|lfu|lrm|random)|volatile-ttl")
_BUILT_IN: Final = re.compile(r"(lib)?(rejson|redisjson|redisearch|(valkey[-_]?)?(json|search|lua))\.so")
_OTHER_COMMANDS: Final = (b"CLUSTERSCAN", b"COMMANDLOG", b"HOST:", b"POST", b"STRALGO", b"TRIMSLOTS")
"""Some Redis or Valkey has these, and no table of a node."""


def translated(in_file: Iterable[Directive] | None, flags: Iterable[Directive]) -> Translated:
    """Return the settings. `in_file` is None without a redis.conf. Raises ConfigError, without any value."""
    return _Translation(in_file, flags).result()


class _Translation:
    def __init__(self, in_file: Iterable[Directive] | None, flags: Iterable[Directive]) -> None:
        self._has_file = in_file is not None
        self._includes = Includes()
        of_file = list(self._includes.expanded(in_file or ()))
        self._of_flags = dict.fromkeys(self._includes.expanded(flags))
        self._all = [*of_file, *self._of_flags]
        self._last = {each.name: each for each in self._all}
        self._defaults = parse("")
        self._file: dict[str, Given] = {}
        self._flags: dict[str, Given] = {}
        self._replicated: dict[str, int] = {}
        self._lines = UserLines(CURRENT)
        self._users = self._lines.rules
        self._disabled: set[bytes] = set()
        self._missing_dir: Path | None = None
        self._saves_on: dict[str, bool] = {}
        self._wants_peer_tls = "yes" in (self._value(name).lower() for name in _PEER_TLS)
        self._idle: set[str] = set()
        self._ignored: dict[str, set[str]] = {}
        self._warnings: list[str] = []
        self._refusals: dict[str, None] = {}

    def result(self) -> Translated:
        for each in self._all:
            if len(self._refusals) > REFUSALS_MAX:
                break
            with self._refusing(each):
                rule = _checked(each)
                if each.name in REPEATED or each is self._last[each.name]:
                    self._apply(each, rule)
        if self._refusals:
            lines = list(self._refusals)
            lines[REFUSALS_MAX:] = ["and more"] if lines[REFUSALS_MAX:] else []
            raise ConfigError("\n  ".join(["these settings of Redis cannot be used:", *lines]))
        for user in self._lines.users.values():
            self._warn_of_raft_commands(user)
        ignored = [f"ignoring {', '.join(sorted(names))}: {why}" for why, names in self._ignored.items()]
        rest = OfRedis(
            has_file=self._has_file,
            idle=tuple(sorted(self._idle)),
            replicated=self._replicated,
            users=self._users if self._has_own_users() else None,
            user_lines=self._users,
            has_aclfile=bool(self._value("aclfile")),
            has_password=bool(self._value("requirepass")),
            has_more_databases=int(self._value("databases", "0")) > DATABASES,
            wants_peer_tls=self._wants_peer_tls,
            disabled=frozenset(self._disabled),
            missing_dir=self._missing_dir,
            saves_on=self._saves_on,
        )
        return Translated(self._file, self._flags, [*self._warnings, *ignored], rest)

    @contextlib.contextmanager
    def _refusing(self, each: Directive) -> Iterator[None]:
        try:
            yield
        except (BadLine, ConfigError, ReplyError) as error:
            reason = error.text.rpartition("') - ")[2] if isinstance(error, ReplyError) else error
            name = f" {each.written}:" if rule_of(each.written) else ""
            place = f"{each.origin}:{each.line}:{name}" if each.line else f"{each.origin}:"
            self._refusals[printable(f"{place} {reason}")] = None

    def _apply(self, each: Directive, rule: Rule) -> None:
        is_unused = each.name.startswith("tls-") and each.line and not self._is_on("tls-port")
        serves_peers = self._wants_peer_tls and (rule.kind is Kind.KEY or each.name in _PEER_TLS)
        if rule.kind is Kind.IDLE or (is_unused and not serves_peers):
            self._idle.add(each.written)
        elif rule.kind is Kind.KEY:
            self._key(each, rule.text)
        elif rule.kind is Kind.SETTING:
            self._setting(each)
        elif rule.kind is Kind.SPECIAL:
            getattr(self, f"_on_{each.name.replace('-', '_')}")(each)
        elif each.name != "sentinel" and re.fullmatch(rule.harmless, each.value.lower()):
            self._idle.add(each.written)
        elif rule.kind is Kind.WARNED:
            self._ignore(each, rule.text)
        else:
            raise ConfigError(rule.text)

    def _value(self, name: str, default: str = "") -> str:
        return self._last[name].value if name in self._last else default

    def _is_on(self, name: str, default: str = "0") -> bool:
        """Tell whether a number or a size is other than 0."""
        return not re.fullmatch("0*[kmg]?b?", self._value(name, default).lower())

    def _set(self, each: Directive, key: str, value: Any) -> None:
        (self._flags if each in self._of_flags else self._file)[key] = Given(value, each.origin)

    def _ignore(self, each: Directive, why: str) -> None:
        self._ignored.setdefault(why, set()).add(each.written)

    def _key(self, each: Directive, name: str) -> None:
        key, value = KEYS[name], each.value
        if each.name in ("appendonly", "aof-load-truncated"):
            value = _choice(each, "yes", "no")
        elif key.is_path and value:
            value = str(self._includes.path(value))
        replace(getattr(self._defaults, key.section), **{key.field.name: converted(key, value)})  # It checks.
        self._set(each, name, value)

    def _setting(self, each: Directive, value: str = "") -> None:
        if each.name in REPLICATED:
            self._replicated[each.name] = _number(each, REPLICATED[each.name])
            return
        setting = SETTINGS[each.name]
        client = setting.change(each.name, as_bytes(value or each.value), self._defaults).client
        for key in setting.keys:
            self._set(each, f"client.{key}", getattr(client, key))

    # -- Addresses and access ------------------------------------------------------------------------

    def _on_bind(self, each: Directive) -> None:
        words = each.value.split()
        if not 1 <= len(words) <= _ADDRESSES_MAX:
            raise ConfigError(f"a node needs 1 to {_ADDRESSES_MAX} addresses. 127.0.0.1 is the narrowest")
        hosts = {host_of(word.removeprefix("-")): word.startswith("-") for word in words}
        needed = [host for host, is_optional in hosts.items() if not is_optional]
        main = min(needed, key=is_loopback) if needed else next(iter(hosts))  # Other nodes get this one.
        self._set(each, BIND, main)
        more = [f"-{host}" if is_optional else host for host, is_optional in hosts.items() if host != main]
        self._set(each, "client.more_hosts", more)

    def _on_port(self, each: Directive) -> None:
        if _number(each, Limits(0, PORT_MAX)) or not self._is_on("tls-port"):
            self._set(each, PORT, each.value)

    def _on_tls_port(self, each: Directive) -> None:
        if not _number(each, Limits(0, PORT_MAX)):
            return
        if self._is_on("port", "6379"):
            raise ConfigError(
                "a node has one port for clients. Set `port 0`. With --client-tls optional, the TLS port "
                "also serves clients without TLS"
            )
        self._set(each, PORT, each.value)
        self._set(each, "client.tls", REQUIRED)
        if "tls-auth-clients" not in self._last:
            self._set(each, "tls.verify_clients", "yes")

    def _on_tls_auth_clients(self, each: Directive) -> None:
        self._set(each, "tls.verify_clients", _choice(each, "yes", "no", "optional") == "yes")

    def _on_tls_replication(self, each: Directive) -> None:
        if _choice(each, "yes", "no") == "no":
            self._idle.add(each.written)
        elif not self._value("tls-cert-file"):
            self._ignore(each, "tls-cert-file names no certificate")

    _on_tls_cluster = _on_tls_replication

    def _on_protected_mode(self, each: Directive) -> None:
        self._set(each, "client.trust_network", _choice(each, "yes", "no") == "no")

    def _on_unixsocketperm(self, each: Directive) -> None:
        if not re.fullmatch("0+|0?[67][0-7][0-7]", each.value):
            raise ConfigError("it must be three octal digits from 600 to 777, or 0 for the umask")
        self._set(each, "client.unixsocketperm", each.value)

    def _on_rename_command(self, each: Directive) -> None:
        words = each.values if len(each.values) > 1 else each.value.split()  # A flag may have both in one.
        if len(words) != 2 or words[1] not in ("", '""', "''"):
            raise ConfigError(
                'a command cannot get another name. Turn it off with `rename-command NAME ""`, or leave it '
                "to some users with an ACL rule"
            )
        name, table = as_bytes(words[0]).upper(), _commands()
        if name.startswith(b"RAFT"):
            raise ConfigError("nodes and tools need the RAFT commands. Deny them with an ACL rule")
        if table.lookup(name) or name in table.refused:
            self._disabled.add(name)
        elif b"".join(name.partition(b".")[:2]) not in (*table.absent, *_OTHER_COMMANDS):
            raise ConfigError("there is no such command. Correct its name")
        if name == b"SYNC":
            self._warnings.append(
                "SYNC is turned off, but `respraft export` can still copy all data. The ACL rule "
                "-raft.backup denies that"
            )

    def _on_user(self, each: Directive) -> None:
        if self._value("aclfile"):
            raise ConfigError("aclfile has the users, as in Redis. Move this one there")
        _commands()
        self._lines.add([as_bytes(word) for word in each.values])

    def _on_aclfile(self, each: Directive) -> None:
        self._key(each, "client.acl_file")
        path = self._includes.path(each.value)
        _commands()
        for number, error in self._lines.read(content_of(path) if each.value else b""):
            self._refusals[printable(f"{path}:{number}: {error}")] = None

    def _warn_of_raft_commands(self, user: User) -> None:
        if missing := " ".join(missing_rules(user)):
            name = printable(user.name.decode(errors="replace"))
            where = ", also in its selectors" if user.selectors[1:] else ""
            self._warnings.append(
                f"the user {name} is denied SHUTDOWN or REPLICAOF, "
                "but a category gives it RAFT commands that can change the cluster. Add "
                f"these rules{where}, with + for those that it needs: {missing}"
            )

    def _has_own_users(self) -> bool:
        """CONFIG REWRITE of Redis adds a line for the user `default`, which may only repeat `requirepass`."""
        password = as_bytes(self._value("requirepass"))
        plain = (b"on", b">" + password if password else b"nopass", b"~*", b"&*", b"+@all")
        forms = {
            changed(User(DEFAULT, compat=CURRENT), [*rules, b"sanitize-payload"], known_only=False).text()
            for rules in (plain, self._users.get(DEFAULT, plain))
        }
        return bool(self._value("aclfile") or self._users.keys() - {DEFAULT} or len(forms) > 1)

    # -- Data ----------------------------------------------------------------------------------------

    def _on_dir(self, each: Directive) -> None:
        if not each.value:
            raise ConfigError("it is empty. Name a directory")
        directory = self._includes.directory.absolute()
        self._set(each, "node.data_dir", str(directory))
        if each.line and not os.path.exists(directory):  # noqa: PTH110 (It raises no error.)
            self._missing_dir = directory
            self._warnings.append(f"dir is {directory}, which does not exist, so it has no data of Redis")

    def _on_databases(self, each: Directive) -> None:
        count = _number(each, Limits(1, INT32_MAX))
        if count > DATABASES:
            self._ignore(each, f"there are {DATABASES}, so a client that selects a higher one gets an error")
        elif count < DATABASES:
            self._ignore(each, f"there are always {DATABASES}")
        else:
            self._idle.add(each.written)

    def _on_save(self, each: Directive) -> None:
        """As in Redis, lines and flags add up, and an empty one removes those before it."""
        points = "" if each.value in ('""', "''") else " ".join(each.value.split())
        before = (self._file | self._flags).get("storage.save")
        self._set(
            each,
            "storage.save",
            f"{before.value} {points}".strip() if save_points(points) and before else points,
        )

    def _on_shutdown_on_sigterm(self, each: Directive) -> None:
        words = set(each.value.lower().split())
        if words >= {"save", "nosave"}:
            raise ConfigError("it cannot have both save and nosave")
        if words & {"save", "nosave"}:
            self._saves_on[each.name.removeprefix("shutdown-on-").upper()] = "save" in words
        else:
            self._idle.add(each.written)

    _on_shutdown_on_sigint = _on_shutdown_on_sigterm

    def _on_loadmodule(self, each: Directive) -> None:
        if not each.value.strip():
            raise ConfigError("it takes the path of a module")
        path, *arguments = re.split(r"(?<=\.so)\s+", each.values[0], maxsplit=1)
        module = Path(path).name
        if not _BUILT_IN.fullmatch(module.lower()):
            raise ConfigError(
                f"a node loads no modules. JSON and search are built in. Remove {module} if no application "
                "needs it"
            )
        if arguments or each.values[1:]:
            self._warnings.append(f"ignoring the arguments of {module}: it is built in, and takes none")
        else:
            self._idle.add(each.written)

    def _on_maxmemory(self, each: Directive) -> None:
        if _number(each, _SIZE):
            self._ignore(each, "the disk limits the data. --node-memory-bytes limits the memory of a node")
        else:
            self._idle.add(each.written)

    def _on_maxmemory_policy(self, each: Directive) -> None:
        policy = each.value.lower()
        if policy != "noeviction" and not _EVICTION.fullmatch(policy):
            raise ConfigError("there is no such policy. Set noeviction")
        if policy != "noeviction" and self._is_on("maxmemory"):
            raise ConfigError(
                "keys are never evicted, so they would outgrow maxmemory and fill the disk. Give them a TTL, "
                "and set noeviction"
            )
        self._idle.add(each.written)

    def _on_min_replicas_to_write(self, each: Directive) -> None:
        if _number(each, _COUNT) and self._is_on("min-replicas-max-lag", "10"):
            raise ConfigError(
                "a single node would take writes without a copy. Remove it, and add two nodes with --join: "
                "a quorum then has each write"
            )
        self._idle.add(each.written)

    def _on_cluster_enabled(self, each: Directive) -> None:
        is_cluster = _choice(each, "yes", "no") == "yes"
        self._set(each, "client.standalone", not is_cluster)
        if not is_cluster:
            return
        path = self._includes.path(self._value("cluster-config-file", "nodes.conf"))
        if lists_other_nodes(path):
            raise ConfigError(
                f"{path} lists other nodes, and a node cannot be a part of a Redis Cluster. Start it in "
                "another directory, and copy all shards with `respraft import`"
            )
        self._warnings.append("cluster-enabled: this node serves all slots, and joins no Redis Cluster")

    # -- Limits for clients --------------------------------------------------------------------------

    def _on_maxclients(self, each: Directive) -> None:
        self._key(each, "client.max_clients")  # Unlike CONFIG SET, a start lowers it to the open files.

    def _on_proto_max_bulk_len(self, each: Directive) -> None:
        size, most = _number(each, _SIZE._replace(least=MIB)), self._defaults.client.bulk_bytes_max
        if size > most:
            self._ignore(each, f"a key or a value has at most {most // MIB} MiB")
        else:
            self._limit_arguments(each, size)

    def _on_client_query_buffer_limit(self, each: Directive) -> None:
        size, client = _number(each, _SIZE._replace(least=MIB)), self._defaults.client
        if size > client.query_buffer_bytes_max:
            self._ignore(each, f"a command has at most {client.query_buffer_bytes_max // MIB} MiB")
        else:
            self._set(each, "client.query_buffer_bytes_max", size)
            self._limit_arguments(each, size - client.inline_bytes_max)

    def _limit_arguments(self, each: Directive, size: int) -> None:
        before = (self._file | self._flags).get("client.bulk_bytes_max")
        if size < (before.value if before else self._defaults.client.bulk_bytes_max):
            self._set(each, "client.bulk_bytes_max", size)

    def _on_client_output_buffer_limit(self, each: Directive) -> None:
        words = each.value.lower().split()
        if len(words) % 4:
            raise ConfigError("it takes a class, a hard limit, a soft limit and seconds")
        for start in range(0, len(words), 4):
            kind, *limits = words[start : start + 4]
            if kind not in ("normal", "replica", "slave"):
                self._setting(each, " ".join([kind, *limits]))
            elif kind == "normal" and limits[:2] != ["0", "0"]:
                self._ignore(each, "the class normal shares --client-output-buffer-bytes-max")


def _commands() -> CommandTable:
    """Define all commands, and return them. That is slow, and most files name none."""
    from respraft.server.commands.table import COMMANDS

    return COMMANDS


def _checked(each: Directive) -> Rule:
    """Return the rule for a directive that is well formed. Raises ConfigError."""
    if each.problem:
        raise ConfigError(each.problem)
    rule = rule_of(each.written)
    if rule is None:
        raise ConfigError(_unknown(each))
    if each.line and "#" in each.values[1:]:
        raise ConfigError("a comment needs a line of its own")
    if each.name not in SEVERAL_VALUES and len(each.values) != 1:
        raise ConfigError("it takes one value. Put one with spaces, or an empty one, in quotes")
    return rule


def _unknown(each: Directive) -> str:
    """A word that stands alone, or that looks like no directive, may be a password and is not shown."""
    is_shown = each.values and re.fullmatch(r"[a-z_.-]{1,60}", each.written)
    said = f"{each.written if is_shown else 'this directive'} is not known"
    flag = f"--{re.sub('[._]', '-', each.written)}"
    if any(key.flag == flag for key in KEYS.values()):
        return f"{said}; give {flag} on the command line"
    if not each.written.isascii():
        return f"{said}; type the line again, with plain letters and spaces"
    for similar in difflib.get_close_matches(each.written[:60], TABLE, n=1, cutoff=0.7):
        return f"{said}; did you mean {similar}?"
    return f"{said}; correct or remove it"


def _number(each: Directive, limits: Limits) -> int:
    return parse_setting(each.name, as_bytes(each.value), limits)


def _choice(each: Directive, *choices: str) -> str:
    if each.value.lower() not in choices:
        raise ConfigError(f"it must be {' or '.join(choices)}")
    return each.value.lower()
