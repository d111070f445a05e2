"""Gives the peer port the protection that the client port has. Both sides of every handshake apply it.

**TLS.** If clients must use TLS and `peer.tls` is unset, a link without TLS is refused. There are two
exceptions. Below feature level 9, a peer may run a release that has no TLS there. And a node that has been in
a cluster with that release `allows_clear`, because the certificates may not serve peers. That ends for good
when all nodes have shown that they do (`services/peer_tls.py`).

**Users of the host.** With a password and no secret, the other end of a link must belong to this node's user
or to root. The kernel tells, so no password is compared, and they may differ during a rotation. A member that
runs as another user stays welcome if it was a member before this rule applied: in an earlier release, or
while the cluster had no password.

**Passwords.** The node remembers which members have `client.requirepass`. If it has none itself, it asks its
clients for theirs (`server/clients/peer_passwords.py`), also before a peer has answered after a restart.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.config import REQUIRED, Config, ConfigError, is_loopback
from respraft.net.certificates import Certificates
from respraft.net.socket_owner import user_at
from respraft.peer.handshake import NEEDS_TLS, WRONG_USER, Handshake, Refusal
from respraft.peer.interface import Introduction
from respraft.peer_compat import PeerCompat
from respraft.presence import exists
from respraft.raft.configuration import Configuration
from respraft.raft.log_reader import walk
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.payload import level_payload
from respraft.replica.replica import Replica
from respraft.storage.files import File
from respraft.storage.interface import LogStore, StartRefused
from respraft.storage.notes import DAMAGE, Note

TLS_REMEDY: Final = (
    "Give each node a certificate that is valid for serverAuth and clientAuth, and name the CA of all of "
    'them in tls.ca_file. Or set peer.tls = "off" on all nodes to send data in clear text'
)

_LACKS_TLS: Final = "clients must use TLS, but this link has none. Compare peer.tls and [tls] of both nodes"

_GUARDING_LEVEL: Final = 9
"""The level of `PeerCompat.guards_peers`."""


class Known(msgspec.Struct, frozen=True, omit_defaults=True):
    allows_clear: bool = False
    users: dict[NodeId, int | None] = {}
    """The uids of members. None: the next link of that member tells it."""
    with_password: frozenset[NodeId] = frozenset()


PEERS_NOTE: Final = Note(File.PEERS, Known, ignores=DAMAGE)


def tls_refusal(config: Config, certificates: Certificates | None) -> str:
    """Return why a node with these files can have no peers, or ""."""
    if not config.implies_peer_tls or certificates is None or not certificates.unfitness:
        return ""
    cause = "tls-replication or tls-cluster is yes" if config.redis.wants_peer_tls else "clients must use TLS"
    return f"{cause}, so the links between nodes need TLS, but {certificates.unfitness}. {TLS_REMEDY}"


def check_new_node(config: Config, certificates: Certificates | None, *, joins: bool = False) -> None:
    """Raise ConfigError if a new node is to have peers, and its TLS files cannot serve them."""
    if (joins or _names_peers(config)) and (refusal := tls_refusal(config, certificates)):
        known = PEERS_NOTE.read(config.node.data_dir) or Known()
        if not (known.allows_clear or exists(config.node.data_dir / File.LOG)):
            raise ConfigError(f"{refusal}. Nothing was changed")


class PeerTrust:
    """Implements `peer.handshake.Guard`."""

    def __init__(
        self,
        config: Config,
        certificates: Certificates | None,
        replica: Replica,
        log: LogStore,
        needs_login: Callable[[], bool],
    ) -> None:
        """Read the note, and change nothing. Raises OSError."""
        self.when_changed: Callable[[], None] = lambda: None
        """Is called when `members_with_password` may be others."""
        self._config = config
        self._certificates = certificates
        self._replica = replica
        self._needs_login = needs_login
        self._clear: dict[asyncio.Transport, Handshake] = {}
        self._known = self._stored = PEERS_NOTE.read(config.node.data_dir) or Known()
        others = self._members() - {replica.identity.node_id}
        unknown = dict.fromkeys(others if self._checks_users else ())
        if (config.implies_peer_tls or unknown) and _is_of_earlier_release(replica, log):
            users = unknown | self._known.users
            self._known = replace(self._known, allows_clear=config.implies_peer_tls, users=users)

    def save(self) -> None:
        """Write the note if it has changed. The owner repeats this, so a full disk ends no link."""
        if self._known != self._stored:
            with contextlib.suppress(OSError):
                PEERS_NOTE.write(self._config.node.data_dir, self._known)
                self._stored = self._known

    # -- TLS -----------------------------------------------------------------------------------------

    @property
    def allows_clear(self) -> bool:
        return self._known.allows_clear

    @property
    def tls_refusal(self) -> str:
        """Why this node takes no peers, or ""."""
        return "" if self.allows_clear else tls_refusal(self._config, self._certificates)

    def check_start(self) -> None:
        """Raise StartRefused if this node has peers or is to have some, and cannot reach them with TLS."""
        has_peers = _names_peers(self._config) if self._newest is None else len(self._members()) > 1
        if has_peers and self.tls_refusal:
            raise StartRefused(self.tls_refusal)

    def is_strict(self) -> bool:
        """Tell whether TLS is implied, and no peer is excused from it."""
        return (
            self._config.implies_peer_tls and self._replica.peer_compat.guards_peers and not self.allows_clear
        )

    def is_ready_for_tls(self) -> bool:
        """See `Introduction.is_ready_for_tls`."""
        is_fit = self._certificates is not None and not self._certificates.unfitness
        return is_fit and self._replica.peer_compat.guards_peers

    def clear_links(self) -> dict[asyncio.Transport, Handshake]:
        """Return the open links that lack the TLS that is implied."""
        self._clear = {link: each for link, each in self._clear.items() if not link.is_closing()}
        return dict(self._clear)

    def require_tls(self) -> None:
        """End `allows_clear`, and the links that it has allowed."""
        self._update(replace(self._known, allows_clear=False))
        for link in self.clear_links():
            link.abort()

    # -- Passwords -----------------------------------------------------------------------------------

    def members_with_password(self) -> frozenset[NodeId]:
        found = self._known.with_password - {self._replica.identity.node_id}
        return found & self._members() if self._newest is not None else found

    def note_password(self, peer: NodeId, *, has_one: bool) -> None:
        found = self._known.with_password
        self._update(replace(self._known, with_password=found | {peer} if has_one else found - {peer}))

    # -- Guard ---------------------------------------------------------------------------------------

    def meet(self, handshake: Handshake) -> None:
        if self._checks_users:
            other, own = map(handshake.connection.get_extra_info, ("peername", "sockname"))
            if other and own:
                handshake.user = user_at(other, own)
                handshake.is_local = (
                    handshake.user is not None or is_loopback(other[0]) or is_loopback(own[0])
                )

    def vet(self, handshake: Handshake, peer: Introduction | None) -> Refusal | None:
        is_checked = self._checks_users and handshake.is_local and not handshake.has_secret
        if is_checked and self._has_login() and not self._knows(handshake.user, peer):
            return Refusal(WRONG_USER, _other_user(handshake.user), by_peer=False)
        if peer is None or self.allows_clear or not self._lacks_tls(handshake.connection):
            return None
        is_excused = not self.is_strict() and not PeerCompat(peer.level).guards_peers
        return None if is_excused else Refusal(NEEDS_TLS, _LACKS_TLS, by_peer=False)

    def admit(self, handshake: Handshake, peer: Introduction) -> None:
        is_clear, user, known = self._lacks_tls(handshake.connection), handshake.user, self._known
        if is_clear:
            self._clear = self.clear_links() | {handshake.connection: handshake}
        if peer.node_id == NOBODY:
            return
        if is_clear:
            known = replace(known, allows_clear=True)
        if user is not None and (peer.node_id in known.users or not _is_own(user)):
            known = replace(known, users=known.users | {peer.node_id: user})
        self._update(known)
        if PeerCompat(peer.level).guards_peers:
            self.note_password(peer.node_id, has_one=peer.has_password)

    # -- Private -------------------------------------------------------------------------------------

    @property
    def _newest(self) -> Configuration | None:
        return self._replica.membership.newest

    def _members(self) -> frozenset[NodeId]:
        return frozenset(self._newest.ids() if self._newest is not None else ())

    @property
    def _checks_users(self) -> bool:
        cluster, peer = self._config.cluster, self._config.peer
        needs_proof = (cluster.secret and not cluster.secret_optional) or peer.tls == REQUIRED
        return not (needs_proof or peer.trust_network)

    def _has_login(self) -> bool:
        return bool(self._config.client.requirepass or self.members_with_password() or self._needs_login())

    def _knows(self, user: int | None, peer: Introduction | None) -> bool:
        if user is None:
            return False
        newest, users = self._newest, self._known.users
        if _is_own(user) or newest is None:
            return _is_own(user) or user in users.values()
        if any(users.get(each) == user for each in (*newest.ids(), *newest.removed_ids)):
            return True
        if peer is None or users.get(peer.node_id, user) is not None:
            return False
        member = newest.member(peer.node_id)
        return member is not None and member.incarnation == peer.incarnation

    def _lacks_tls(self, link: asyncio.Transport) -> bool:
        return self._config.implies_peer_tls and link.get_extra_info("ssl_object") is None

    def _update(self, known: Known) -> None:
        if known != self._known:
            self._known = known
            self.save()
            self.when_changed()


def _names_peers(config: Config) -> bool:
    cluster, node = config.cluster, config.node
    return bool(len(cluster.members) > 1 or cluster.join or cluster.learner or node.group or node.sharded)


def _is_own(user: int) -> bool:
    return user in (0, os.geteuid())


def _other_user(user: int | None) -> str:
    owner = "an unknown user" if user is None else f"user {user}"
    return (
        f"the other end of the link belongs to {owner} of this host, and this node runs as user "
        f"{os.geteuid()}. With a password, nodes of different users need a cluster.secret"
    )


def _is_of_earlier_release(replica: Replica, log: LogStore) -> bool:
    """Tell whether a node has a log, and neither that nor its state has reached the guarding level."""
    if replica.peer_compat.guards_peers or not log.last_index():
        return False
    raising = level_payload(_GUARDING_LEVEL)
    return all(entry.payload != raising for entry in walk(log, after=replica.applied_index))
