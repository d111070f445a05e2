"""`node.group`: the addresses and paths of one Raft group, from the settings that all groups have."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from respraft.config.defaults import HTTP_OFFSET, PEER_OFFSET
from respraft.config.schema import GROUPS_MAX
from respraft.config.values import NO_ADDRESS, PORT_MAX, ConfigError, address_of, check_address, parse_address
from respraft.presence import is_dir
from respraft.storage.files import File, filled

PORTS_A_GROUP: Final = 10

_ADDRESSES: Final = (
    *("client.listen", "client.announce", "client.advertise", "client.sentinel_listen"),
    *("peer.listen", "peer.announce", "peer.advertise", "http.listen"),
)


def port_offset(group: int) -> int:
    """Return what a group adds to all ports. Group 11 would get the peer ports of group 1, so it skips."""
    block, place = divmod(group - 1, PEER_OFFSET // PORTS_A_GROUP)
    return block * (HTTP_OFFSET + PEER_OFFSET) + place * PORTS_A_GROUP


def for_group(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a node, by their keys. Raises ConfigError."""
    values, group = dict(given), given.get("node.group", 0)
    if not 1 <= group <= GROUPS_MAX:
        return values

    def shifted(key: str, address: str) -> str:
        if address in ("", NO_ADDRESS):
            return address
        check_address(key, address)
        host, port = parse_address(address)
        if port + port_offset(group) > PORT_MAX:
            raise ConfigError(f"{key} has the port {port}, so node.group cannot add {port_offset(group)}")
        return address_of(host, port + port_offset(group))

    for key in _ADDRESSES:
        if key in values:
            values[key] = shifted(key, values[key])
    values["cluster.join"] = tuple(shifted("cluster.join", each) for each in values.get("cluster.join", ()))
    values["cluster.members"] = tuple(
        replace(
            each, peer=shifted("cluster.members", each.peer), client=shifted("cluster.members", each.client)
        )
        for each in values.get("cluster.members", ())
    )
    home = Path(values["node.data_dir"])
    if group > 1 or not is_dir(home / File.LOG):  # A cluster from before the sharding stays where it is.
        values["node.data_dir"] = home / filled(File.GROUP, group)
    if values.get("backup.directory"):
        values["backup.directory"] = f"{values['backup.directory'].rstrip('/')}/group-{group}"
    for key in ("cluster.id", "client.unixsocket"):
        if group > 1 and values.get(key):
            values[key] = f"{values[key]}-{group}"
    return values
