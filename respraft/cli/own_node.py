"""The *own node* of a tool: the node of RESPRAFT_CONFIG, such as that of the container in which it runs.

`docker exec` does not get the flags of the container's command, nor what an entry script exports. So the
settings are read as the node has read them: with the arguments, environment and directory of its process.
"""

import argparse
import contextlib
import ipaddress
import os
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path

from msgspec import structs

from respraft.cli import processes, settings
from respraft.cli.hidden_arguments import true_arguments
from respraft.cli.parser import STANDARD_STREAM, Parser
from respraft.config import REQUIRED, Config, ConfigError, parse_address
from respraft.config.environment import FILE_VARIABLE
from respraft.net.client import CONNECT_S, Server
from respraft.net.url import Url


@dataclass(frozen=True, slots=True)
class OwnNode:
    config: Config
    directory: Path
    """Where its relative paths begin."""
    runs: bool
    """Whether its process could be read. If not, another program may have its port, and gets no password."""

    @property
    def url(self) -> Url:
        """Return where it serves the clients of this host."""
        client = self.config.client
        if not client.listen:
            return Url(path=str(self.directory / client.unixsocket))
        host, port = parse_address(client.listen)
        return Url(host=processes.LOOPBACK_OF.get(host, host), port=port)

    def is_at(self, server: Server) -> bool:
        """Tell whether an address leads to this node, and to no other host."""
        client = self.config.client
        try:
            if server.path:
                return bool(client.unixsocket) and (self.directory / client.unixsocket).samefile(server.path)
            if not client.listen or server.port != parse_address(client.listen)[1]:
                return False
            host, named = parse_address(client.listen)[0], _resolved(server.host)
            is_open = host in processes.LOOPBACK_OF or not named.isdisjoint(_resolved(host))
            return is_open and all(map(_is_local, named))
        except OSError, UnicodeError:
            return False

    def with_login(self, server: Server) -> Server:
        """Add the password and TLS to a server that is this node, unless it has them. Raises ConfigError."""
        client = self.config.client
        if self.runs and not server.password and server.user in ("", "default"):
            server = structs.replace(server, password=client.requirepass)
        if client.tls == REQUIRED and not (server.tls or server.path):
            server = structs.replace(server, tls=True, tls_context=self._context())
        return server

    def _context(self) -> ssl.SSLContext:
        """Trust the node's certificate and those of its peers. They rarely have the name of loopback."""
        tls, context = self.config.tls, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        certificate = self.directory / tls.certificate_file
        try:
            chain = certificate.read_text(encoding="ascii", errors="ignore").partition(ssl.PEM_HEADER)[2]
            context.load_verify_locations(
                cadata=ssl.PEM_HEADER + "".join(chain.partition(ssl.PEM_FOOTER)[:2])
            )
            if self.config.peer_tls == REQUIRED and tls.ca_file:
                context.load_verify_locations(self.directory / tls.ca_file)
            if tls.verify_clients:
                key = self.directory / (tls.key_file or tls.certificate_file)
                context.load_cert_chain(certificate, key, password=lambda: "")
        except OSError as error:
            raise ConfigError(
                f"the node needs TLS, and its files in [tls] cannot be used: {error.strerror}. Add --cacert"
            ) from error
        return context


def own_node() -> OwnNode | None:
    """Return the node of RESPRAFT_CONFIG. None: the variable is unset. Raises ConfigError."""
    if not (name := os.environ.get(FILE_VARIABLE, "").strip()):
        return None
    file, found = Path(os.path.expanduser(name)).absolute(), []  # noqa: PTH111 (It raises no error.)
    for process, words in processes.serving(processes.all_pids()):
        with contextlib.suppress(OSError, ConfigError):
            # Another user must not be able to choose where the password goes.
            is_of_container = 1 in (int(process.name), os.getsid(int(process.name)))
            if words[0] == "server" and (is_of_container or process.stat().st_uid == os.geteuid()):
                environment, directory = _surroundings(process)
                whole = true_arguments(process, words)
                with contextlib.chdir(directory):
                    config = _configuration((whole or words)[1:], environment)
                node = OwnNode(config, directory, runs=whole is not None)
                has_variable = is_of_container and environment.get(FILE_VARIABLE, "").strip() == name
                # The groups of a host share one file, whose address is that of the first.
                is_meant = node.config.node.group <= 1 or process.name == "1"
                if is_meant and (has_variable or file.samefile(directory / (node.config.file or ""))):
                    found.append(node)
    if len(found) == 1:
        return found[0]
    return OwnNode(_configuration([], dict(os.environ)), Path(), runs=False)


def is_listening(server: Server) -> bool:
    """Tell whether a program listens at an address, even if it is too busy to accept."""
    if server.path:
        return Path(server.path).is_socket()
    try:
        socket.create_connection((server.host, server.port), CONNECT_S).close()
    except (OSError, UnicodeError) as error:
        return isinstance(error, TimeoutError)
    return True


def _surroundings(process: Path) -> tuple[dict[str, str], Path]:
    """Return the environment and the directory of a process."""
    try:
        variables = processes.strings(process / "environ")
        return dict(each.partition("=")[::2] for each in variables), (process / "cwd").readlink()
    except PermissionError:  # `docker exec` has those with which the container began.
        return dict(os.environ), Path.cwd()


def _configuration(words: list[str], environment: dict[str, str]) -> Config:
    parser = Parser(add_help=False, allow_abbrev=False, exit_on_error=False)
    settings.add_to_tool(parser)
    try:
        arguments = parser.parse_known_args(words)[0]
    except argparse.ArgumentError as error:
        raise ConfigError("the node has wrong arguments") from error
    path = arguments.config or arguments.first_file or environment.get(FILE_VARIABLE, "").strip()
    # To read a pipe would block, or take the input of the tool.
    if str(path) == STANDARD_STREAM or (os.path.exists(path) and Path(path).is_fifo()):  # noqa: PTH110
        raise ConfigError(f"{path} is a pipe")
    return settings.configuration(arguments, environment)


def _resolved(host: str) -> set[str]:
    return {str(each[4][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}


def _is_local(address: str) -> bool:
    """The route to an address of this host begins at that address. No packet is sent."""
    if ipaddress.ip_address(address).is_loopback:
        return True
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 1))
        return bool(probe.getsockname()[0] == address)
