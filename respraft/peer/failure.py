"""Why a link to a peer does not come up. RAFT.STATUS, the metrics and `respraft status` name the cause."""

import errno
import ssl
from enum import StrEnum
from typing import Final

from respraft.net.resolver import LookupFailed
from respraft.peer.handshake import (
    NEEDS_TLS,
    WRONG_CLUSTER,
    WRONG_NODE,
    WRONG_SECRET,
    WRONG_USER,
    WRONG_VERSION,
    Refusal,
)

_VALIDITY_ERRORS: Final = (9, 10)
"""The codes of OpenSSL for a certificate that is not valid yet, or has expired."""


class Cause(StrEnum):
    """Programs read the values, so they never change."""

    DNS = "dns"  # The name of the peer has no known address.
    OPEN_FILES = "open_files"  # This process has no free file descriptor.
    NO_ANSWER = "no_answer"
    PORT_CLOSED = "port_closed"
    CLOSED = "closed"  # The connection was accepted, and closed before the end of the handshake.
    NOT_A_NODE = "not_a_node"
    SECRET = "secret"
    USER = "user"  # With a password and no secret, the nodes run as different users.
    CLUSTER_ID = "cluster_id"
    NODE_ID = "node_id"
    VERSION = "version"
    REFUSED = "refused"  # By a `Gatekeeper`, or without a reason.
    TLS = "tls"
    CERTIFICATE_EXPIRED = "certificate_expired"  # That of the peer. Also if it is not valid yet.
    CERTIFICATE_UNTRUSTED = "certificate_untrusted"
    CERTIFICATE_REFUSED = "certificate_refused"  # That of this node. The peer does not say why.


OF_STRANGERS: Final = (Cause.CLUSTER_ID, Cause.NODE_ID, Cause.REFUSED)
"""A node of another cluster may be at the address of a member."""

OF_ABSENT: Final = (Cause.DNS, Cause.NO_ANSWER, Cause.PORT_CLOSED)
"""The peer may not have started yet. A container has no name until then."""

_CAUSE_OF_CODE: Final = {
    WRONG_SECRET: Cause.SECRET,
    WRONG_USER: Cause.USER,
    NEEDS_TLS: Cause.TLS,
    WRONG_CLUSTER: Cause.CLUSTER_ID,
    WRONG_NODE: Cause.NODE_ID,
    WRONG_VERSION: Cause.VERSION,
}


def cause_of_error(error: OSError) -> Cause:
    """Return why no connection was made."""
    if isinstance(error, LookupFailed):
        return Cause.DNS
    if isinstance(error, ssl.SSLCertVerificationError):
        expired = error.verify_code in _VALIDITY_ERRORS
        return Cause.CERTIFICATE_EXPIRED if expired else Cause.CERTIFICATE_UNTRUSTED
    if isinstance(error, ssl.SSLError):
        return Cause.TLS
    if error.errno in (errno.EMFILE, errno.ENFILE):
        return Cause.OPEN_FILES
    if isinstance(error, ConnectionRefusedError):
        return Cause.PORT_CLOSED
    return Cause.CLOSED if isinstance(error, ConnectionResetError) else Cause.NO_ANSWER


def cause_of_end(refusal: Refusal | None, *, broken: bool, dropped: bool, encrypted: bool) -> Cause:
    """Return why a connection has ended in its handshake. The arguments are attributes of its `Link`."""
    if refusal is not None:
        return cause_of_refusal(refusal)
    if broken:
        return Cause.NOT_A_NODE
    if not dropped:
        return Cause.NO_ANSWER
    return Cause.CERTIFICATE_REFUSED if encrypted else Cause.CLOSED


def cause_of_refusal(refusal: Refusal) -> Cause:
    """Return why one node has refused the other."""
    return _CAUSE_OF_CODE.get(refusal.code, Cause.REFUSED)
