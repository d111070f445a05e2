"""Read `cluster.members`: a list of tables, or the short form that also suits a flag or a variable.

    1=10.0.0.1,2=10.0.0.2:7002,3=10.0.0.3:7003@7500

Each member is `ID=HOST:PORT@PEER`, with its address for clients. All but HOST is optional. Without ids, the
members count from 1. PEER is a port or HOST:PORT.
"""

import re
from typing import Any, Final

from respraft.config.conversion import whole_number
from respraft.config.defaults import PEER_OFFSET
from respraft.config.schema import MemberConfig
from respraft.config.values import ConfigError, address_of

_FIELDS: Final = ("id", "peer", "client")

_FORM: Final = (
    "write ID=HOST:PORT, such as 1=10.0.0.1:6379 or 1=[::1]:6379. ID is a number, and PORT is the port for "
    f"clients. If the peer port is not {PEER_OFFSET} above it, add @ and the peer port"
)

_HOST: Final = r"\[[^]]+\]|[^][:@=/]+"
_SHORT: Final = re.compile(
    rf"(?:(?P<id>[0-9]{{1,10}})=)?(?P<host>{_HOST})(?::(?P<port>[0-9]{{1,5}}))?"
    rf"(?:@(?:(?P<peer_host>{_HOST}):)?(?P<peer_port>[0-9]{{1,5}}))?"
)


def members_of(value: Any, client_port: int) -> tuple[MemberConfig, ...]:
    """Return the members. `client_port` is for those that have no port. Raises ConfigError."""
    if "://" in str(value):  # It may have a password.
        raise ConfigError(f"cluster.members has a URL; {_FORM}")
    if isinstance(value, str):
        value = re.sub(r"\s*=\s*", "=", value).replace(",", " ").split()
    if not isinstance(value, list) or not all(isinstance(each, dict | str) for each in value):
        raise ConfigError(
            'cluster.members must be a list of { id = 1, peer = "host:port", client = "host:port" }, or text '
            'such as "1=host:port,2=host:port"'
        )
    return tuple(
        _of_text(each, place + 1, client_port)
        if isinstance(each, str)
        else _of_table(each, f"cluster.members[{place}]")
        for place, each in enumerate(value)
    )


def _of_text(text: str, node_id: int, client_port: int) -> MemberConfig:
    found = _SHORT.fullmatch(text)
    if found is None:
        raise ConfigError(f"cluster.members has {text!r}; {_FORM}")
    port = int(found["port"] or client_port)
    return MemberConfig(
        id=int(found["id"] or node_id),
        peer=address_of(found["peer_host"] or found["host"], int(found["peer_port"] or port + PEER_OFFSET)),
        client=address_of(found["host"], port),
    )


def _of_table(table: dict[str, Any], name: str) -> MemberConfig:
    for key in table:
        if key not in _FIELDS:
            raise ConfigError(f"{name}.{key} is not known; possible are {', '.join(_FIELDS)}")
    for key in _FIELDS:
        if key not in table:
            raise ConfigError(f"{name}.{key} is missing; it has no default")
        if key != "id" and not (isinstance(table[key], str) and table[key]):
            raise ConfigError(f'{name}.{key} is {table[key]!r}; it must be "host:port" in quotes')
    if (node_id := whole_number(table["id"])) is None:
        raise ConfigError(f"{name}.id is {table['id']!r}; it must be a whole number")
    return MemberConfig(id=node_id, peer=table["peer"], client=table["client"])
