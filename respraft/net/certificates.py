"""The files of the section [tls]: their contexts, when they expire, and why they are unfit.

The files are read again when they have changed. New connections use the new certificate, and existing ones
stay open. So an expired certificate shows only when a node restarts, unless the node warns of it.
"""

import contextlib
import logging
import math
import ssl
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from respraft.config import OFF, Config, ConfigError, TlsConfig
from respraft.config.file_watch import FileWatch

WARNING_S: Final = 30 * 86400
"""A node warns so long before a certificate expires."""

REMINDER_S: Final = 86400
"""It repeats the warning in its log so often."""

_HANDSHAKE_ROUNDS: Final = 3

_log: Final = logging.getLogger("respraft.tls")


@dataclass(frozen=True, slots=True)
class _Loaded:
    clients: ssl.SSLContext
    peers: ssl.SSLContext
    outgoing: ssl.SSLContext
    trial: ssl.SSLContext
    expiries: dict[str, int]
    begins_s: int


class Certificates:
    """The certificate of this node, and those that it trusts."""

    def __init__(self, config: TlsConfig, *, for_peers: bool = False) -> None:
        """Read the files, or raise ConfigError. `for_peers`: peers check the certificate."""
        self._config = config
        self._for_peers = for_peers
        names = config.certificate_file, config.key_file, config.ca_file
        self._files = FileWatch(*names, kept="The TLS files have changed, but the old ones stay in use")
        self._loaded = _read(config)
        self._warned_s = -math.inf
        self.refusal = ""
        """Why peers refuse the certificate although it is valid in time, as `watch` has last found."""
        self.unfitness = self._unfitness()
        """Why the files cannot serve links between nodes, or "". The period of validity does not count."""

    @property
    def expiries(self) -> dict[str, int]:
        """The Unix times at which the certificate and its CA expire, by the keys of their files."""
        return self._loaded.expiries

    def expiring(self) -> tuple[tuple[str, int], ...]:
        """Return the keys of the files that expire within `WARNING_S`, each with its seconds left."""
        left = [(key, end_s - int(time.time())) for key, end_s in self.expiries.items()]
        return tuple(each for each in left if each[1] < WARNING_S)

    def for_clients(self) -> ssl.SSLContext:
        """Return the context for clients."""
        return self._loaded.clients

    def for_peers(self) -> ssl.SSLContext:
        """Return the context for other nodes: they must have a certificate."""
        return self._loaded.peers

    def outgoing(self) -> ssl.SSLContext:
        """Return the context for connections to other nodes."""
        return self._loaded.outgoing

    def trial(self) -> ssl.SSLContext:
        """Like `outgoing`, with TLS 1.2: only there does the handshake fail if this side is refused."""
        return self._loaded.trial

    def watch(self, *, forced: bool = False) -> None:
        """Read the files if they have changed, or if `forced`. Log the `warnings` from time to time.

        It may block, so it runs on a thread (`config/outside.py`). No other method touches a file.
        """
        loaded = self._files.read(lambda: _read(self._config), forced=forced)
        if loaded is not None:
            self._loaded, self._warned_s = loaded, -math.inf
            _log.info("new connections use the changed TLS files")
        now_s = time.time()
        has_just_expired = any(self._warned_s < each <= now_s for each in self.expiries.values())
        if has_just_expired or now_s >= self._warned_s + REMINDER_S:
            self._warned_s = now_s
            self.refusal, self.unfitness = self._refusal_by_peers(), self._unfitness()
            for warning in self.warnings():
                _log.warning("%s", warning)

    def warnings(self) -> list[str]:
        """Return why others refuse the certificate, or soon will."""
        config, loaded, now_s = self._config, self._loaded, time.time()
        found = [
            f"tls.{key}: the certificate in {getattr(config, key)} {expiry_text(left_s)}, on "
            f"{_date(loaded.expiries[key])}. Replace the file. That needs no restart"
            for key, left_s in self.expiring()
        ]
        name = f"tls.certificate_file: the certificate in {config.certificate_file}"
        if now_s < loaded.begins_s:
            found.append(f"{name} is not valid before {_date(loaded.begins_s)}. Check the clock of this host")
        elif reason := self._refusal_by_peers():
            found.append(
                f"{name} is refused by nodes with this tls.ca_file: {reason}. It must be signed by a CA in "
                f"{config.ca_file}, and be valid for serverAuth and clientAuth"
            )
        return found

    def _unfitness(self) -> str:
        if not self._config.ca_file:
            return "tls.ca_file is not set"
        reason = self._refusal_if_valid()
        return reason and f"nodes refuse the certificate in {self._config.certificate_file} ({reason})"

    def _refusal_by_peers(self) -> str:
        return self._refusal_if_valid() if self._for_peers and self._config.ca_file else ""

    def _refusal_if_valid(self) -> str:
        loaded = self._loaded
        is_valid = loaded.begins_s <= time.time() < min(loaded.expiries.values(), default=math.inf)
        return _refusal(loaded) if is_valid else ""


def certificates_of(config: Config) -> Certificates | None:
    """Return the certificates of a node, if it has any. Raises ConfigError."""
    has_some = config.tls.certificate_file
    return Certificates(config.tls, for_peers=config.peer.tls not in ("", OFF)) if has_some else None


def expiry_text(left_s: float) -> str:
    """Return `has expired`, or in how many days it will."""
    if left_s <= 0:
        return "has expired"
    days = math.ceil(left_s / 86400)
    return "expires within a day" if days == 1 else f"expires within {days} days"


def reason_of(error: ssl.SSLError) -> str:
    """Return why OpenSSL has failed, in a few words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    return (getattr(error, "reason", None) or str(error)).replace("_", " ").lower()


def _read(config: TlsConfig) -> _Loaded:
    chain = _pem("certificate_file", config.certificate_file, b"CERTIFICATE")
    key = "key_file" if config.key_file else "certificate_file"
    if b"ENCRYPTED" in _pem(key, getattr(config, key), b"PRIVATE KEY"):
        raise ConfigError(
            f"tls.{key}: the key in {getattr(config, key)} has a password. Remove it with `openssl pkey`"
        )
    authorities = _pem("ca_file", config.ca_file, b"CERTIFICATE") if config.ca_file else b""
    clients = _context(config, ssl.PROTOCOL_TLS_SERVER, verify=config.verify_clients)
    peers = _context(config, ssl.PROTOCOL_TLS_SERVER, verify=True) if config.ca_file else clients
    outgoing = _context(config, ssl.PROTOCOL_TLS_CLIENT, verify=bool(config.ca_file))
    trial = _context(config, ssl.PROTOCOL_TLS_CLIENT, verify=bool(config.ca_file))
    trial.maximum_version = ssl.TLSVersion.TLSv1_2
    return _Loaded(clients, peers, outgoing, trial, *_validity(chain, authorities))


def _pem(key: str, name: str, label: bytes) -> bytes:
    """Return the content of a file that must have a block with this label."""
    try:
        content = Path(name).read_bytes()
    except OSError as error:
        raise ConfigError(f"tls.{key}: {name} cannot be read: {error.strerror}") from error
    if label + b"-----" not in content:
        raise ConfigError(
            f"tls.{key}: {name} cannot be used: it has no {label.decode().lower()} in PEM format. Convert "
            "DER or PKCS #12 with openssl, and name the key in tls.key_file if it has a file of its own"
        )
    return content


def _context(config: TlsConfig, protocol: int, *, verify: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Nodes are found by their addresses, and any of them may answer. The CA vouches for them.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    key, name = "tls.certificate_file", config.certificate_file
    try:
        context.load_cert_chain(name, config.key_file or None, password=str)  # It must not ask the terminal.
        if config.ca_file:
            key, name = "tls.ca_file", config.ca_file
            context.load_verify_locations(name)
    except ssl.SSLError as error:
        if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            text = f"tls.key_file: the key does not belong to the certificate in {name}"
        elif not error.reason:  # OpenSSL says only "PEM lib".
            text = f"{key}: {name} cannot be used: it or its key is damaged. Copy the PEM files again"
        else:
            text = f"{key}: {name} cannot be used: {reason_of(error)}"
        raise ConfigError(text) from error
    except OSError as error:
        raise ConfigError(f"{key}: {name} or its key cannot be read: {error.strerror}") from error
    return context


def _validity(chain: bytes, authorities: bytes) -> tuple[dict[str, int], int]:
    """Return `Certificates.expiries`, and when the certificate begins to be valid.

    Only the CAs count that have signed it. Of several with one name, the one that lasts longest counts.
    """
    from cryptography import x509

    expiries: dict[str, int] = {}
    begins_s = 0
    with contextlib.suppress(ValueError, x509.InvalidVersion):  # OpenSSL takes more than this library.
        own = x509.load_pem_x509_certificates(chain)
        begins_s = int(own[0].not_valid_before_utc.timestamp())
        expiries["certificate_file"] = int(own[0].not_valid_after_utc.timestamp())
        others = [(each, "certificate_file") for each in own[1:]]
        if authorities:
            others += [(each, "ca_file") for each in x509.load_pem_x509_certificates(authorities)]
        signed = own[0]
        while signers := [pair for pair in others if pair[0].subject == signed.issuer]:
            others = [pair for pair in others if pair not in signers]
            signed, key = max(signers, key=lambda pair: pair[0].not_valid_after_utc)
            end_s = int(signed.not_valid_after_utc.timestamp())
            expiries[key] = min(end_s, expiries.get(key, end_s))
    return expiries, begins_s


def _refusal(loaded: _Loaded) -> str:
    """Let the node shake hands with itself, in memory. Return why that fails, or ""."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = loaded.outgoing.wrap_bio(back, there), loaded.peers.wrap_bio(there, back, server_side=True)
    try:
        for end in ends * _HANDSHAKE_ROUNDS:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLError as error:
        return reason_of(error)
    return ""


def _date(unix_s: int) -> str:
    return time.strftime("%Y-%m-%d at %H:%M UTC", time.gmtime(unix_s))
