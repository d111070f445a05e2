"""The handshake at the beginning of each connection: each side checks which node the other side is.

    dialer                                  acceptor
      "respraft" version u32
      Hello(introduction, to, nonce)   -->
                                       <--  "respraft" version u32
                                            Challenge(nonce)        or Refused, if the version differs
      Proof(digest)                    -->
                                       <--  Welcome(introduction, digest)   or Refused(code, text, digest)
      messages ...  (or Refused)       -->

The two prologues are raw bytes, and every version of the protocol begins with them. All other messages are
HANDSHAKE frames (`codec.py`). A connection that does not begin with the prologue gets no answer.

**Versions.** `PROTOCOL_VERSION` changes when nodes of the old and the new version cannot understand each
other. A node refuses versions that it does not know, and both nodes log the two numbers. A later release can
still talk to this one: both prologues carry a version, so the later node learns that it must use version 1.
New fields at the end of a message need no new version, because other nodes ignore them (`codec.py`).

**The secret.** With a cluster secret each side proves that it has the secret:

    HMAC-SHA256(secret, role | Hello | Challenge | what the side says with it)

over the encoded messages, compared in constant time. `role` differs between the sides, so a digest of one
side cannot be sent back as the digest of the other side. The dialer proves first, so an unknown peer that
connects gets no digest from which it could guess the secret. A digest is quick to compute, so the secret must
be long and random. Without a secret both digests are empty. While operators replace the secret, nodes have
the old one and the new one. They send a digest for each, and one common secret is enough. The proof covers
the handshake only. Without TLS, later messages are neither encrypted nor signed, so the secret does not stop
an attacker who can change network traffic.

**An optional secret** (`cluster.secret_optional`) lets a node talk to nodes with the secret and to nodes with
none. As a dialer, it sends its digest as `Proof.offer`, which an acceptor without a secret ignores. If the
other side shows no digest, it goes on like a node without a secret. A wrong digest is still refused.

**Refusals.** Each side checks the secret, asks its `Guard`, checks the cluster id and the node id, and asks
its `Gatekeeper`. The side that refuses logs the reason. It sends it only to a *trusted* peer: one that
has proved the secret or, in a cluster without a secret, one that knows the origin of this cluster
(`Introduction.origin`). An unknown peer gets an error code and learns nothing about the cluster. The
acceptor's refusal has a digest too, so that only a node with the secret can tell another node that it was
removed.

**Groups** of a sharded cluster check only the secret. They introduce themselves as `ANONYMOUS`: without a
secret, neither has a reason to trust the other yet. So does an **inquiry**, which needs the secret.

This module does no I/O. Random nonces are passed to the constructors. Invalid bytes from the peer raise
`PeerProtocolError` and nothing else.
"""

import hmac
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol

import msgspec

from respraft.compat import FEATURE_LEVEL
from respraft.config import SECRETS_MAX, ConfigError, parse_address
from respraft.peer.codec import HANDSHAKE, Buffer, Codec, FrameReader, PeerProtocolError, encode_frame
from respraft.peer.interface import Caller, Introduction, Objection
from respraft.raft.message import NOBODY, NodeId

PROTOCOL_VERSION: Final = 1
MAGIC: Final = b"respraft"
NONCE_BYTES: Final = 32
HANDSHAKE_FRAME_BYTES_MAX: Final = 4096
"""Longest frame of a handshake. It limits the memory that an unknown peer can use."""

# Error codes of refusals. Programs use them, so they never change. The texts are for people.
WRONG_VERSION: Final = "VERSION"
WRONG_CLUSTER: Final = "CLUSTER"
WRONG_NODE: Final = "NODE"
WRONG_SECRET: Final = "SECRET"
WRONG_USER: Final = "USER"
NEEDS_TLS: Final = "TLS"
NOT_WELCOME: Final = "GATE"
REMOVED: Final = "REMOVED"
OLDER_COPY: Final = "COPY"

# What a connection is for. The dialer decides.
FOR_MESSAGES: Final = 0
FOR_SNAPSHOT: Final = 1
FOR_IDENTIFICATION: Final = 2
"""The connection ends after the handshake (`identify.py`)."""
FOR_GROUP: Final = 3
"""The nodes are in different groups of a sharded cluster (`group_link.py`)."""
FOR_INQUIRY: Final = 4
"""The dialer asks for the status, or to join (`bootstrap/peer_port.py`)."""
_OF_ANY_CLUSTER: Final = (FOR_GROUP, FOR_INQUIRY)

ANONYMOUS: Final = Introduction("", NOBODY, 0, 0, empty=False, level=FEATURE_LEVEL)

_PROLOGUE: Final = struct.Struct("<8sI")
_OUR_PROLOGUE: Final = _PROLOGUE.pack(MAGIC, PROTOCOL_VERSION)
_TEXT_CHARACTERS_MAX: Final = 1000

# The roles in digests.
_DIALER: Final = b"respraft peer dialer\0"
_ACCEPTOR: Final = b"respraft peer acceptor\0"
_REFUSER: Final = b"respraft peer refuser\0"

_DIGEST_BYTES: Final = 32

_SAME_SECRET: Final = "Set cluster.secret to the same text on every node"
_STEPS: Final = 'For a running cluster, see "Add or remove the cluster secret" in docs/security.md'
_TEXT_OF_CODE: Final = {
    WRONG_SECRET: f"the cluster secrets differ. {_SAME_SECRET}",
    WRONG_USER: "it has a password and runs as another user. Such nodes need a cluster.secret",
    NEEDS_TLS: "it needs TLS, and this link has none. Compare peer.tls and [tls] of both nodes",
    WRONG_VERSION: "it uses another version of the peer protocol. Run the same release on all nodes",
}
_NO_TEXT: Final = "the reason is in the log of the other node"
"""The refused side logs this when it gets an error code without a text."""


class Hello(msgspec.Struct, tag=1, array_like=True, frozen=True):
    """Dialer to acceptor: who the dialer is, and which node it expects."""

    introduction: Introduction
    to: NodeId
    nonce: bytes
    purpose: int = FOR_MESSAGES


class Challenge(msgspec.Struct, tag=2, array_like=True, frozen=True):
    """Acceptor to dialer: a random number for the proof."""

    nonce: bytes


class Proof(msgspec.Struct, tag=3, array_like=True, frozen=True, omit_defaults=True):
    """Dialer to acceptor: proves that the dialer has the secret."""

    digest: bytes  # b"" without a secret, or if it is optional.
    offer: bytes = b""  # The digest of an optional secret.


class Welcome(msgspec.Struct, tag=4, array_like=True, frozen=True):
    """Acceptor to dialer: the dialer is accepted. Says who the acceptor is, and proves the secret."""

    introduction: msgspec.Raw
    """An encoded Introduction. The digest covers these bytes, also the fields of later releases."""
    digest: bytes  # b"" without a secret.


class Refused(msgspec.Struct, tag=5, array_like=True, frozen=True):
    """Either side to the other: refuses it. Then the connection is closed."""

    code: str
    text: str = ""  # The reason, for the operator; "" if the peer is not trusted.
    digest: bytes = b""  # Proves the secret. Only in a refusal of the acceptor to a trusted peer.


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why one node refuses the other, during the handshake or later."""

    code: str
    text: str
    by_peer: bool
    """True if the peer refuses this node, False if this node refuses the peer."""


class Guard(Protocol):
    """Judges the connection that a handshake runs on, whatever it is for."""

    def meet(self, handshake: Handshake) -> None:
        """Look at the connection while the other side waits for an answer. Later it may have closed it."""
        ...

    def vet(self, handshake: Handshake, peer: Introduction | None) -> Refusal | None:
        """Return why the connection is refused, or None. `peer` is None if that side has refused this one."""
        ...

    def admit(self, handshake: Handshake, peer: Introduction) -> None:
        """Note that a peer has passed all checks."""
        ...

    def is_ready_for_tls(self) -> bool:
        """Return the current `Introduction.is_ready_for_tls` of this node."""
        ...


_CODEC: Final[Codec[Hello | Challenge | Proof | Welcome | Refused]] = Codec(
    Hello | Challenge | Proof | Welcome | Refused
)
_INTRODUCTION: Final[Codec[Introduction]] = Codec(Introduction)
_FIELDS: Final[Codec[list[msgspec.Raw]]] = Codec(list[msgspec.Raw])

_FIELDS_AT_LEVEL_8: Final = 15


class Handshake:
    """What both sides share. Send what `start` and `feed` return, then check `peer` and `refusal`."""

    def __init__(
        self,
        *,
        own: Introduction,
        check: Callable[[Introduction], Objection | None],
        nonce: bytes,
        secret: bytes | None,
        secret_optional: bool = False,
    ) -> None:
        """Create this side of one handshake.

        Args:
            own: What this node tells about itself.
            check: `Gatekeeper.check`. Called after all other checks.
            nonce: NONCE_BYTES random bytes, for this handshake only.
            secret: The cluster secret; None if the cluster has none. Each line is a secret.
            secret_optional: Whether to accept a peer that has no secret.
        """
        assert len(nonce) == NONCE_BYTES
        assert secret is None or secret, "an empty secret protects nothing"
        self.peer: Introduction | None = None
        """Who the peer is, after the handshake has succeeded."""
        self.refusal: Refusal | None = None
        """Why the handshake has failed, if one side has refused the other."""
        self.claimed_id = NOBODY
        """The id that the dialer has told the acceptor. It is not proved."""
        self.caller: Caller | None = None
        """The dialer, if it is a member of any cluster and has passed the check of the secret."""
        self.purpose = FOR_MESSAGES
        """What the connection is for."""
        self.own = own
        """What this side tells about itself."""
        self.secret_waived = False
        """This node has a secret, and goes on without it because the peer has none."""
        self.guard: Guard | None = None
        """The owner may set it before the first bytes arrive."""
        self.connection: Any = None
        """The transport, for the guard."""
        self.user: int | None = None
        """The uid at the other end, if the guard has found it."""
        self.is_local = True
        """The other end may be on this host."""
        self._secret_optional = secret_optional
        self._check = check
        self._secrets = secret.split(b"\n") if secret else []
        self._prologue = b""
        self._reader = FrameReader(HANDSHAKE_FRAME_BYTES_MAX)

    @property
    def has_secret(self) -> bool:
        """Whether the peer has to prove the secret."""
        return bool(self._secrets)

    def start(self) -> bytes:
        """Return the first bytes to send."""
        return b""

    def feed(self, data: bytes) -> bytes:
        """Take bytes from the peer and return the answer to send, which may be empty.

        Raises:
            PeerProtocolError: The other side is not a respraft node, or it does not follow the protocol.
        """
        if len(self._prologue) < _PROLOGUE.size:
            missing = _PROLOGUE.size - len(self._prologue)
            self._prologue += data[:missing]
            data = data[missing:]
            magic = self._prologue[: len(MAGIC)]
            if not MAGIC.startswith(magic):
                raise PeerProtocolError(f"not a respraft node: the first bytes are {magic!r}")
            if len(self._prologue) < _PROLOGUE.size:
                return b""
            version = _PROLOGUE.unpack(self._prologue)[1]
            if version != PROTOCOL_VERSION:
                return self._on_other_version(version)
        answer = b""
        for kind, _group, body in self._reader.feed(data):
            if kind != HANDSHAKE or self.peer is not None or self.refusal is not None:
                raise PeerProtocolError(f"unexpected frame of kind {kind} in the handshake")
            answer += self._on_frame(bytes(body))
        return answer

    def _on_other_version(self, version: int) -> bytes:
        raise NotImplementedError

    def _on_frame(self, body: bytes) -> bytes:
        raise NotImplementedError

    def _refuse(self, code: str, text: str, told: Refused) -> bytes:
        """Store the reason for this node's log, and return the frame for the peer."""
        self.refusal = Refusal(code, text, by_peer=False)
        return _frame(told)

    def _meet(self) -> None:
        if self.guard is not None:
            self.guard.meet(self)

    def _vet(self, peer: Introduction | None) -> bytes:
        """Return the frame that refuses the connection; b"" if the guard has no objection."""
        refusal = self.guard.vet(self, peer) if self.guard is not None else None
        return self._refuse(refusal.code, refusal.text, Refused(refusal.code)) if refusal else b""

    def _admit(self, peer: Introduction) -> None:
        self.peer = peer
        if self.guard is not None:
            self.guard.admit(self, peer)

    def _trusts(self, peer: Introduction) -> bool:
        """Return whether a peer with the right secret may learn about this cluster."""
        return bool(self._secrets) or (peer.origin != 0 and peer.origin == self.own.origin)

    def _cluster_text(self, peer: Introduction) -> str | None:
        if peer.cluster_id == self.own.cluster_id:
            return None
        return (
            f"node {peer.node_id} belongs to cluster {peer.cluster_id!r}, but node {self.own.node_id} "
            f"belongs to cluster {self.own.cluster_id!r}. Check cluster.id and the addresses in "
            "cluster.members"
        )

    def _digest(self, role: bytes, *messages: bytes) -> bytes:
        # The end of a MessagePack value is part of its encoding, so joined values cannot be split in another
        # way.
        text = role + b"".join(messages)
        return b"".join([hmac.digest(secret, text, "sha256") for secret in self._secrets])

    def _waive_secret_without(self, digest: bytes) -> None:
        """Go on like a node without a secret if the peer has sent no digest, and needs none."""
        if self._secret_optional and self._secrets and not digest:
            self._secrets, self.secret_waived = [], True

    def _secret_text(self, peer: NodeId, digest: bytes, expected: bytes) -> str | None:
        if _agree(digest, expected):
            return None
        if self.purpose == FOR_GROUP:
            return f"the cluster secrets of the two groups differ. {_SAME_SECRET}"
        if self.purpose == FOR_INQUIRY:
            return _TEXT_OF_CODE[WRONG_SECRET]
        own = self.own.node_id
        if not self._secrets:
            return f"node {peer} has a cluster secret, but node {own} has none. {_SAME_SECRET}. {_STEPS}"
        if not digest:
            return f"node {peer} has no cluster secret, unlike node {own}. {_SAME_SECRET}. {_STEPS}"
        return f"node {peer} has another cluster secret than node {own}. {_SAME_SECRET}"


class Dialing(Handshake):
    """The dialer's side."""

    def __init__(
        self,
        *,
        own: Introduction,
        to: NodeId,
        check: Callable[[Introduction], Objection | None],
        nonce: bytes,
        secret: bytes | None,
        secret_optional: bool = False,
        purpose: int = FOR_MESSAGES,
    ) -> None:
        """Expect to reach node `to`. For the other arguments see `Handshake`."""
        super().__init__(own=own, check=check, nonce=nonce, secret=secret, secret_optional=secret_optional)
        self.purpose = purpose
        self._to = to
        self._hello = _CODEC.encode(Hello(introduction=own, to=to, nonce=nonce, purpose=purpose))
        self._challenge = b""

    def start(self) -> bytes:
        """Return the prologue and the Hello."""
        return _OUR_PROLOGUE + encode_frame(HANDSHAKE, self._hello)

    def _on_other_version(self, version: int) -> bytes:
        # The acceptor has refused this node's version already, in a message of the other version.
        text = _version_text(f"node {self._to}", version, self.own.node_id)
        self.refusal = Refusal(WRONG_VERSION, text, by_peer=True)
        return b""

    def _on_frame(self, body: bytes) -> bytes:
        message = _CODEC.decode(body)
        if isinstance(message, Refused):
            self.refusal = self._on_refused(message)
            self._vet(None)  # Another user must not be able to tell this node that it was removed.
            return b""
        if isinstance(message, Challenge) and not self._challenge:
            self._challenge = body
            self._meet()
            digest = self._digest(_DIALER, self._hello, body)
            return _frame(Proof(b"", offer=digest) if self._secret_optional else Proof(digest))
        if isinstance(message, Welcome) and self._challenge:
            return self._on_welcome(message)
        raise PeerProtocolError(f"unexpected {type(message).__name__}")

    def _on_refused(self, refused: Refused) -> Refusal:
        """Use the text if the acceptor has proved the secret. Otherwise use only the error code."""
        self._waive_secret_without(refused.digest)
        expected = self._digest(_REFUSER, self._hello, self._challenge, _said_in(refused))
        if _agree(refused.digest, expected):
            return _refusal_of(refused)
        code = refused.code if refused.code in _TEXT_OF_CODE else NOT_WELCOME
        return _refusal_of(Refused(code))

    def _on_welcome(self, welcome: Welcome) -> bytes:
        peer = _INTRODUCTION.decode(welcome.introduction)
        if self.purpose == FOR_GROUP:
            peer = _with_level_of_group(peer, welcome.introduction)
        _check_address(peer)
        self._waive_secret_without(welcome.digest)
        expected = self._digest(_ACCEPTOR, self._hello, self._challenge, bytes(welcome.introduction))
        if text := self._secret_text(peer.node_id, welcome.digest, expected):
            return self._refuse(WRONG_SECRET, text, Refused(WRONG_SECRET))
        if refused := self._vet(peer):
            return refused
        if self.purpose in _OF_ANY_CLUSTER:
            self._admit(peer)
            return b""
        if text := self._cluster_text(peer):
            return self._refuse_known(WRONG_CLUSTER, text, peer)
        if peer.node_id != self._to:
            text = f"node {peer.node_id} answers at the address of node {self._to}. Check cluster.members"
            return self._refuse_known(WRONG_NODE, text, peer)
        if objection := self._check(peer):
            return self._refuse_known(code_of(objection), objection.text, peer)
        self._admit(peer)
        return b""

    def _refuse_known(self, code: str, text: str, peer: Introduction) -> bytes:
        """Refuse the acceptor, and send the reason if it is trusted."""
        return self._refuse(code, text, _refused(code, text) if self._trusts(peer) else Refused(NOT_WELCOME))


class Accepting(Handshake):
    """The acceptor's side."""

    def __init__(
        self,
        *,
        introduce: Callable[[], Introduction],
        check: Callable[[Introduction], Objection | None],
        nonce: bytes,
        secret: bytes | None,
        secret_optional: bool = False,
    ) -> None:
        """Wait for a dialer.

        Args:
            introduce: Returns what this node tells about itself. It is called again when the proof has
                arrived, because the node may have written its first log entry by then.
            check: See `Handshake`, as for the other arguments.
        """
        super().__init__(
            own=introduce(), check=check, nonce=nonce, secret=secret, secret_optional=secret_optional
        )
        self._introduce = introduce
        self._hello = b""
        self._claimed: Hello | None = None  # What the dialer says, not proved yet.
        self._challenge = _CODEC.encode(Challenge(nonce))

    def _on_other_version(self, version: int) -> bytes:
        text = _version_text("the node", version, self.own.node_id)
        return _OUR_PROLOGUE + self._refuse(WRONG_VERSION, text, Refused(WRONG_VERSION))

    def _on_frame(self, body: bytes) -> bytes:
        message = _CODEC.decode(body)
        if isinstance(message, Hello) and self._claimed is None:
            if message.purpose not in (FOR_MESSAGES, FOR_SNAPSHOT, FOR_IDENTIFICATION, *_OF_ANY_CLUSTER):
                raise PeerProtocolError(f"connection with the unknown purpose {message.purpose}")
            _check_address(message.introduction)
            self._hello = body
            self._meet()
            self._claimed = message
            self.claimed_id = message.introduction.node_id
            self.purpose = message.purpose
            # The answer must not depend on the Hello, because nothing is proved yet.
            return _OUR_PROLOGUE + encode_frame(HANDSHAKE, self._challenge)
        if isinstance(message, Proof) and self._claimed is not None:
            return self._on_proof(message, self._claimed)
        raise PeerProtocolError(f"unexpected {type(message).__name__}")

    def _on_proof(self, proof: Proof, hello: Hello) -> bytes:
        peer = hello.introduction
        if self.purpose == FOR_GROUP:
            peer = _with_level_of_group(peer, _FIELDS.decode(self._hello)[1])
        self.own = self._introduce()
        given = proof.digest or (proof.offer if self._secrets else b"")
        self._waive_secret_without(given)
        expected = self._digest(_DIALER, self._hello, self._challenge)
        if text := self._secret_text(peer.node_id, given, expected):
            return self._refuse(WRONG_SECRET, text, Refused(WRONG_SECRET))
        if self.purpose == FOR_INQUIRY and not self._secrets:
            return self._refuse(WRONG_SECRET, "an inquiry needs the cluster secret", Refused(WRONG_SECRET))
        if refused := self._vet(peer):
            return refused
        if self.purpose == FOR_MESSAGES and peer.origin:
            is_proved = bool(self._secrets)
            self.caller = Caller(
                peer.node_id, peer.cluster_id, peer.origin, peer.address, peer.client, hello.to, is_proved
            )
        if self.purpose in _OF_ANY_CLUSTER:
            self.own = msgspec.structs.replace(ANONYMOUS, is_ready_for_tls=self.own.is_ready_for_tls)
        elif text := self._cluster_text(peer):
            return self._refuse_known(WRONG_CLUSTER, text, peer)
        elif text := self._node_text(hello):
            return self._refuse_known(WRONG_NODE, text, peer)
        elif objection := self._check(peer):
            return self._refuse_known(code_of(objection), objection.text, peer)
        self._admit(peer)
        own = msgspec.msgpack.encode(self.own)
        digest = self._digest(_ACCEPTOR, self._hello, self._challenge, own)
        return _frame(Welcome(introduction=msgspec.Raw(own), digest=digest))

    def _node_text(self, hello: Hello) -> str | None:
        peer, own = hello.introduction, self.own
        if hello.to != own.node_id:
            return f"node {own.node_id} answers at the address of node {hello.to}. Check cluster.members"
        if hello.purpose == FOR_IDENTIFICATION and peer.incarnation == own.incarnation:
            return None  # This node checks its own address.
        if peer.node_id == NOBODY:
            return "the node has no id yet: it belongs to no cluster"
        if peer.node_id == own.node_id:
            return f"two nodes have the id {peer.node_id}. Check node.id in the configuration of both"
        return None

    def _refuse_known(self, code: str, text: str, peer: Introduction) -> bytes:
        """Refuse the dialer, and send the reason if it is trusted."""
        if not self._trusts(peer):
            return self._refuse(code, text, Refused(NOT_WELCOME))
        told = _refused(code, text)
        digest = self._digest(_REFUSER, self._hello, self._challenge, _said_in(told))
        return self._refuse(code, text, Refused(told.code, told.text, digest))


def _with_level_of_group(peer: Introduction, encoded: msgspec.Raw) -> Introduction:
    """Up to 0.8.0, each group says level 1. Only the number of fields tells that release from older ones."""
    is_level_8 = peer.level == 1 and len(_FIELDS.decode(encoded)) == _FIELDS_AT_LEVEL_8
    return msgspec.structs.replace(peer, level=8) if is_level_8 else peer


def _check_address(introduction: Introduction) -> None:
    """Raise PeerProtocolError if the peer tells an invalid address."""
    try:
        for address in filter(None, (introduction.address, introduction.committed_address)):
            parse_address(address)
    except ConfigError as error:
        raise PeerProtocolError(f"node {introduction.node_id} tells an invalid address: {error}") from error


def _version_text(peer: str, version: int, own: NodeId) -> str:
    older = peer if version < PROTOCOL_VERSION else f"node {own}"
    return (
        f"{peer} uses version {version} of the peer protocol, and node {own} uses version "
        f"{PROTOCOL_VERSION}. Upgrade {older}"
    )


def code_of(objection: Objection) -> str:
    """Return the error code for an objection of the gatekeeper."""
    if objection.older_copy:
        return OLDER_COPY
    return REMOVED if objection.removed else NOT_WELCOME


def objection_of(refusal: Refusal) -> Objection:
    """Return the objection of a peer that has refused this node."""
    return Objection(refusal.text, removed=refusal.code == REMOVED, older_copy=refusal.code == OLDER_COPY)


def encode_refused(code: str, text: str) -> bytes:
    """Return the frame that refuses a peer after a successful handshake."""
    return _frame(_refused(code, text))


def decode_refused(body: Buffer) -> Refusal:
    """Decode a HANDSHAKE frame that arrives after the handshake: it can only be a refusal.

    Raises:
        PeerProtocolError: It is something else.
    """
    message = _CODEC.decode(body)
    if not isinstance(message, Refused):
        raise PeerProtocolError(f"unexpected {type(message).__name__}")
    return _refusal_of(message)


def _frame(message: Hello | Challenge | Proof | Welcome | Refused) -> bytes:
    return encode_frame(HANDSHAKE, _CODEC.encode(message))


def _refused(code: str, text: str) -> Refused:
    return Refused(code, text[:_TEXT_CHARACTERS_MAX])


def _said_in(refused: Refused) -> bytes:
    """Return the bytes of a refusal that its digest covers."""
    return msgspec.msgpack.encode((refused.code, refused.text))


def _refusal_of(refused: Refused) -> Refusal:
    # The text goes into this node's log, and the peer may be unauthenticated. So remove line breaks and
    # control characters.
    text = "".join(character if character.isprintable() else "?" for character in refused.text)
    text = text[:_TEXT_CHARACTERS_MAX] or _TEXT_OF_CODE.get(refused.code, _NO_TEXT)
    return Refusal(refused.code, text, by_peer=True)


def _agree(given: bytes, expected: bytes) -> bool:
    """Return whether two nodes have a secret in common, or none at all. Both arguments are from `_digest`."""
    if not given or not expected or len(given) > SECRETS_MAX * _DIGEST_BYTES:
        return given == expected
    return any(hmac.compare_digest(one, other) for one in _parts(given) for other in _parts(expected))


def _parts(digests: bytes) -> list[bytes]:
    return [digests[start : start + _DIGEST_BYTES] for start in range(0, len(digests), _DIGEST_BYTES)]
