"""Turns the connection options (`connection_options.py`) into servers, and finds one that answers."""

import argparse
import os
import re
import ssl
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from msgspec import structs

from respraft.cli.connection_options import address_words, names_server
from respraft.cli.output import warn
from respraft.cli.own_node import is_listening, own_node
from respraft.config.environment import FILE_VARIABLE
from respraft.config.secrets import read_secret
from respraft.config.values import PORT_MAX, ConfigError
from respraft.net.client import (
    CONNECT_S,
    PASSWORD_VARIABLE,
    Connection,
    Server,
    ServerFailed,
    ServerRefused,
    client_context,
    fields_of,
    server_at,
    text_of,
)
from respraft.net.url import Url, is_ip_address, parse_urls

_SOURCE_HINTS: Final = {
    "password": "name its file with --source-password-file, or put it into the address",
    "tls": "",
    "authority": "--source-ca",
    "name": "Write a host that the certificate has",
    "certificate": "--source-cert and --source-key",
}


def servers_of(arguments: argparse.Namespace, *, has_files: bool = False) -> list[Server]:
    """Return the servers that the arguments name, at least one. Raises ConfigError.

    Args:
        arguments: With the connection options.
        has_files: The command also takes files, so a word without a port is more likely a file than a host.
    """
    if arguments.port is not None and not 1 <= arguments.port <= PORT_MAX:
        raise ConfigError(f"-p must be a port between 1 and {PORT_MAX}")
    if arguments.database is not None and arguments.database < 0:
        raise ConfigError("-n must be the number of a database, 0 or higher")
    if arguments.socket == "":
        raise ConfigError("-s is empty. Name the path of a Unix socket")
    if "://" in (arguments.socket or ""):
        raise ConfigError("-s takes the path of a Unix socket. Name a URL with -u")
    urls = [_with_options(url, arguments) for url in _urls_of(arguments, has_files=has_files)]
    password = "" if all(url.password for url in urls) else _password_of(arguments)
    tls = asks_for_tls(arguments)
    context = tls_context(arguments) if tls or any(url.tls for url in urls) else None
    servers = [
        structs.replace(
            server_at(url, user=arguments.user, password=password),
            tls=tls or url.tls,
            tls_context=context,
            tls_name=arguments.sni or "",
        )
        for url in urls
    ]
    return _with_own_node(servers, is_named=names_server(arguments))


def _with_own_node(servers: list[Server], *, is_named: bool) -> list[Server]:
    """Add what RESPRAFT_CONFIG says. The default address stays if it has a server."""
    try:
        node = own_node()
    except ConfigError as error:
        if not (is_named or is_listening(servers[0])):
            warn(f"{FILE_VARIABLE} gives no address: {error}")
        return servers
    if node is None:
        return servers
    if is_named:
        return [node.with_login(each) if node.is_at(each) else each for each in servers]
    if not node.is_at(servers[0]) and is_listening(servers[0]):
        warn(f"no address is given, so this uses {servers[0].address}, and not the node of {FILE_VARIABLE}")
        return servers
    place = server_at(node.url)
    own = structs.replace(servers[0], host=place.host, port=place.port, path=place.path)
    if not (node.runs or is_listening(own)):
        warn(f"no address is given, and the node of {FILE_VARIABLE} does not run in this container or host")
    return [node.with_login(own)]


def asks_for_tls(arguments: argparse.Namespace) -> bool:
    """Return whether an option turns TLS on."""
    return bool(arguments.tls or arguments.sni or arguments.insecure or any(tls_files(arguments).values()))


def tls_files(arguments: argparse.Namespace) -> dict[str, Path | None]:
    """Return the paths of the options for TLS."""
    return {
        "--cacert": arguments.cacert,
        "--cert": arguments.cert,
        "--key": arguments.key,
        "--cacertdir": arguments.cacertdir,
    }


def tls_context(arguments: argparse.Namespace) -> ssl.SSLContext:
    """Read the files of the options for TLS. Raises ConfigError."""
    return _context(tls_files(arguments), insecure=arguments.insecure)


def sources_of(arguments: argparse.Namespace) -> list[Server]:
    """Return the servers that SOURCE of `import` names. They never get the password of the cluster."""
    urls = parse_urls(arguments.source)
    password = ""
    if arguments.source_password_file is not None:
        password = read_secret("--source-password-file", arguments.source_password_file)
        urls = [replace(url, password="") for url in urls]
    files = {
        "--source-ca": arguments.source_ca,
        "--source-cert": arguments.source_cert,
        "--source-key": arguments.source_key,
    }
    if any(files.values()) and not all(url.tls for url in urls):
        raise ConfigError("certificates for the source need rediss://")
    context = _context(files) if any(files.values()) else None
    return [
        structs.replace(server_at(url, password=password), tls_context=context, hints=_SOURCE_HINTS)
        for url in urls
    ]


def first_answer[T](servers: Sequence[Server], ask: Callable[[Server], T]) -> T:
    """Return the first result of `ask` that is no ServerFailed. If all fail, raise one with all reasons."""
    errors: list[ServerFailed] = []
    for server in servers:
        is_last = server is servers[-1]
        try:
            return ask(server if is_last else structs.replace(server, login_s=CONNECT_S))
        except ServerFailed as error:
            errors.append(error)
    if len(errors) == 1:
        raise errors[0]
    kind = ServerRefused if any(isinstance(error, ServerRefused) for error in errors) else ServerFailed
    raise kind(f"no address can be used: {'; '.join(dict.fromkeys(map(str, errors)))}")


def reach(servers: Sequence[Server]) -> Server:
    """Return the first server that accepts the login. Raises ServerFailed."""

    def log_in(server: Server) -> Server:
        with Connection(server) as connection:
            return connection.server

    return first_answer(servers, log_in)


def reach_for_all_databases(servers: Sequence[Server]) -> Server:
    """Return what `reach` does, for a command that cannot be limited to the database of an address."""
    server = reach(servers)
    if server.database:
        warn(
            f"database {server.database} in the address of {server.address} has no effect. This command "
            "copies all databases, and each keeps its number"
        )
    return server


def group_of(connection: Connection) -> int:
    """Return the group of a node of a sharded cluster. 0: it is none, or does not tell."""
    found = re.search(r"^cluster_group:(\d+)", text_of(connection.ask(["INFO", "cluster"])), re.MULTILINE)
    return int(found[1]) if found else 0


def is_sharded(server: Server) -> bool:
    """Tell whether a node is in a sharded cluster. Every user may run HELLO, but not INFO."""
    with Connection(server) as connection:
        reply = connection.ask(["HELLO"])
    return isinstance(reply, list) and fields_of(reply).get("mode") == b"cluster"


def refuse_sharded(server: Server, remedy: str) -> None:
    """Raise ConfigError for a node of a sharded cluster."""
    with Connection(server) as connection:
        if group_of(connection):
            raise ConfigError(f"{server.address} is in a sharded cluster, where this cannot work. {remedy}")


def warn_of_other_groups(connection: Connection) -> None:
    """Say that a command sees only one group, if the cluster is sharded."""
    if group := group_of(connection):
        warn(f"the cluster is sharded, and this is only group {group}. Repeat this for each other group")


def raft_status(connection: Connection) -> dict[str, Any]:
    """Return RAFT.STATUS of a node that belongs to a cluster. Raises ServerFailed."""
    status = connection.raft_status()
    if not status["members"]:
        raise no_member(connection.server, status)
    if status["node_id"] not in [fields_of(member)["id"] for member in status["members"]]:
        raise ServerFailed(f"the node at {connection.server.address} is no member. Name another node")
    return status


def no_member(server: Server, status: dict[str, Any]) -> ServerFailed:
    """Return the error for a node whose RAFT.STATUS has no members."""
    advice = text_of(status.get("awaits_init", b""))
    remedy = f"It says: {advice}" if advice else "RAFT.EVENTS says what it waits for"
    return ServerFailed(f"the node at {server.address} belongs to no cluster yet. {remedy}")


def _urls_of(arguments: argparse.Namespace, *, has_files: bool) -> list[Url]:
    words = address_words(arguments)
    options = [url for text in arguments.urls for url in parse_urls(text)]
    if arguments.socket is not None:
        options.append(Url(path=arguments.socket))
    else:
        options += [url for text in arguments.hosts for url in parse_urls(text)]
    # A stray word may be a misplaced file, or the rest of a password. It must not be looked up, or shown.
    may_be_stray = has_files or options or len(words) > 1 or arguments.password is not None
    for word in words:
        is_host = ":" in word or word.startswith(("/", ".")) or word == "localhost" or is_ip_address(word)
        if may_be_stray and not is_host:
            raise ConfigError("an argument is not an address. Write host:port, or name a host with -h")
    return [*(url for word in words for url in parse_urls(word)), *options] or [Url()]


def _with_options(url: Url, arguments: argparse.Namespace) -> Url:
    """Add the port and the database of the options to an address."""
    for option, given, own in (("-p", arguments.port, url.port), ("-n", arguments.database, url.database)):
        if None not in (given, own) and given != own:
            raise ConfigError(f"{option} differs from what the address says. Leave one of them out")
    database = url.database if arguments.database is None else arguments.database
    return replace(url, port=url.port or arguments.port, database=database)


def _password_of(arguments: argparse.Namespace) -> str:
    if arguments.password is not None:
        return str(arguments.password)
    if arguments.password_file is not None:
        return read_secret("--password-file", arguments.password_file)
    return os.environ.get(PASSWORD_VARIABLE, "")


def _context(files: dict[str, Path | None], *, insecure: bool = False) -> ssl.SSLContext:
    """Return a TLS context. `files` has, by option: authorities, certificate, key, perhaps a directory."""
    (ca_option, authorities), (cert_option, certificate), (key_option, key), *rest = files.items()
    directory = rest[0][1] if rest else None
    for option, path in files.items():
        try:
            if path is not None:
                os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
        except OSError as error:
            raise ConfigError(f"{option}: {path} cannot be read: {error.strerror}") from error
    if key and not certificate:
        raise ConfigError(f"{key_option} needs {cert_option}, the certificate that the key belongs to")
    try:
        context = client_context(authorities, directory)
    except OSError as error:
        raise ConfigError(f"{ca_option}: {authorities} has no certificate in PEM format") from error
    if insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        if certificate:
            context.load_cert_chain(certificate, key, password=lambda: "")  # Do not ask on the terminal.
    except OSError as error:
        if isinstance(error, ssl.SSLError) and error.reason == "KEY_VALUES_MISMATCH":
            raise ConfigError(f"{key_option}: the key does not belong to {certificate}") from error
        raise ConfigError(
            f"{cert_option}: {certificate} cannot be used. It must be a certificate in PEM format, and "
            f"{key_option} must name its key, without a password"
        ) from error
    return context
