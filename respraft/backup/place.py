"""Where a node runs. A copy of its data directory usually runs somewhere else (`ownership.py`). No I/O.

What changes whenever a container is created does not count: its IP address, and a made-up host name.
"""

import ipaddress
import re
from typing import Final, TypeAlias

from respraft.config import Config, ConfigError
from respraft.config.values import parse_address

Place: TypeAlias = dict[str, str]
"""The keys are stored, and shown to the operator. An empty value does not count."""

_RANDOM: Final = "[bcdfghjklmnpqrstvwxz2456789]"
_MADE_UP: Final = re.compile(rf"^[0-9a-f]{{12}}(?=\.|$)|-{_RANDOM}{{6,10}}-{_RANDOM}{{5}}(?=\.|$)")
"""The id of a container of Docker or podman, and the end of a pod's name in a Kubernetes Deployment."""


def place_of(config: Config, host: str, directory: str) -> Place:
    """`directory` is the data directory, absolute and without symbolic links."""
    peer, client = config.announced
    return {
        "host name": _lasting(host),
        "data directory": directory,
        "client port": config.client.listen.rpartition(":")[2],
        "peer port": config.peer.listen.rpartition(":")[2],
        **announcing("client", client),
        **announcing("peer", peer),
    }


def announcing(section: str, address: str) -> Place:
    """Return what an announced address tells of a place."""
    try:
        host, port = parse_address(address)
    except ConfigError:
        return {}
    name = "" if host == "localhost" else _lasting(host)
    return {f"announced {section} host": name, f"announced {section} port": str(port)}


def difference(before: Place, now: Place) -> str:
    """Return the first one, as in "client port was 7001", or ""."""
    for key, value in now.items():
        if value and before.get(key, value) != value:
            return f"{key} was {before[key]}" if before[key] else f"{key} has changed"
    return ""


def _lasting(host: str) -> str:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return _MADE_UP.sub("", host.lower())
    return ""
