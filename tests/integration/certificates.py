"""Real certificates for nodes and clients."""

from pathlib import Path

import redis
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.integration.cluster import Cluster, Settings
from tests.integration.ports import LOOPBACK


class Files:
    """A certificate authority (CA), and the files that nodes and clients need."""

    def __init__(self, directory: Path) -> None:
        self.authority = trustme.CA()
        self.certificate = directory / "node.pem"
        self.key = directory / "node.key"
        self.authorities = directory / "authority.pem"
        self.authority.cert_pem.write_to_path(self.authorities)
        self.issue()

    def issue(self, authority: trustme.CA | None = None, **options) -> None:
        """Write a new certificate for the nodes."""
        issued = (authority or self.authority).issue_cert(LOOPBACK, "localhost", **options)
        issued.private_key_pem.write_to_path(self.key)
        self.certificate.write_bytes(b"".join(pem.bytes() for pem in issued.cert_chain_pems))

    def issue_for_servers(self) -> None:
        """Take clientAuth out of the certificate, as public CAs do."""
        old = x509.load_pem_x509_certificate(self.certificate.read_bytes())
        times = old.not_valid_before_utc, old.not_valid_after_utc
        new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number, *times)
        usage = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
        for each in old.extensions:
            new = new.add_extension(usage if each.oid == usage.oid else each.value, each.critical)
        key = serialization.load_pem_private_key(self.authority.private_key_pem.bytes(), None)
        self.certificate.write_bytes(new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))

    def settings(self, mode: str) -> Settings:
        """Return the settings for nodes whose ports have a mode."""
        files = {
            "certificate_file": str(self.certificate),
            "key_file": str(self.key),
            "ca_file": str(self.authorities),
        }
        ports = {"client": {"tls": mode}, "peer": {"tls": mode}, "http": {"tls": "optional"}}
        return {**ports, "tls": files}

    def client(self, cluster: Cluster, node_id: int) -> redis.Redis:
        return cluster.client(node_id, ssl=True, ssl_ca_certs=str(self.authorities))
