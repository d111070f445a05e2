"""Reads what the log and the settings of a running node say about the cluster that it belongs to."""

from collections.abc import Sequence
from typing import Any, Final

from respraft.bootstrap.facts import Disk, Settings, is_lone_founder
from respraft.config import is_wildcard
from respraft.node.node import ConsensusNode
from respraft.presence import exists
from respraft.raft.configuration import Member
from respraft.resp.errors import ReplyError
from respraft.storage.files import File

_HANDSHAKE_SHARE: Final = 0.25
"""A slow handshake takes this share of its timeout."""


def disk_of(node: ConsensusNode[Any], **notes: Any) -> Disk:
    """Return what the log and the state say. `notes` are further fields."""
    state = node.replica.status()
    return Disk(
        path=str(node.config.node.data_dir),
        node_id=node.node_id,
        cluster_id=node.cluster_id,
        life=node.replica.identity.nonce,
        configuration=state.raft.configuration,
        is_untouched=not state.raft.last_index and not state.raft.term,
        is_listed=is_listed(node),
        is_removed=state.removed,
        is_lone_founder=founded_alone(node),
        **notes,
    )


def settings_of(node: ConsensusNode[Any], contacts: Sequence[str] = ()) -> Settings:
    """Return the settings of a node that would join at these addresses."""
    config = node.config
    return Settings(
        node_id=config.node.id,
        cluster_id=config.cluster.id,
        init=config.cluster.init,
        awaits_init=config.awaits_init,
        contacts=len(contacts),
        joins=len(set(config.cluster.join)),
        is_sole_member=[each.id for each in config.cluster.members] == [config.node.id],
        dial_s=(config.peer.reconnect_ms_max + _HANDSHAKE_SHARE * config.peer.handshake_timeout_ms) / 1000,
        can_form=node.replica.membership.can_form,
        rejoins_after_removal=config.cluster.rejoin_after_removal,
    )


def founded_alone(node: ConsensusNode[Any]) -> bool:
    """See `is_lone_founder`."""
    replica = node.replica
    return is_lone_founder(replica.membership.newest, replica.applied_index, node.log_store.state_number())


def is_newcomer(node: ConsensusNode[Any]) -> bool:
    """Tell whether a node has no data, and will get it from a cluster that exists already."""
    config, log = node.config, node.log_store
    is_founder = config.node.id in [each.id for each in config.cluster.members] or not config.cluster.join
    return not log.last_index() and (not is_founder or exists(config.node.data_dir / File.REJOIN))


def is_listed(node: ConsensusNode[Any]) -> bool:
    """Return whether the committed list of members contains this node, as a voter or as a learner."""
    configuration = node.replica.status().applied_configuration
    return configuration is not None and configuration.member(node.node_id) is not None


def other_members(node: ConsensusNode[Any]) -> list[Member]:
    """Return the members of the newest configuration, without this node."""
    newest = node.replica.membership.newest
    return [each for each in (newest.members if newest else ()) if each.id != node.node_id]


def own_addresses(node: ConsensusNode[Any]) -> tuple[str, str]:
    """Return the addresses for other nodes and for clients. Raises ReplyError if nobody can use them."""
    addresses = node.config.announced
    for key, address in zip(("peer", "client"), addresses, strict=True):
        if address and is_wildcard(address):
            raise ReplyError(
                "ERR",
                f"invalid node address: {key}.listen is {address}, which others cannot connect to. Set "
                f"{key}.announce in the configuration of this node",
            )
    return addresses
