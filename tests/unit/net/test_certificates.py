"""A node says why its certificate is unfit, and reads repaired files again."""

import logging
from datetime import UTC, datetime, timedelta

import pytest
import trustme
from cryptography.hazmat.primitives import serialization

from respraft.config import ConfigError, TlsConfig, file_watch
from respraft.config.file_watch import FileWatch
from respraft.net.certificates import Certificates


def in_days(days):
    return datetime.now(UTC) + timedelta(days=days)


def config_of(directory, trusted=None, signer=None, **options):
    trusted = trusted or trustme.CA()
    issued = (signer or trusted).issue_cert("localhost", **options)
    names = [str(directory / name) for name in ("node.pem", "node.key", "ca.pem")]
    (directory / "node.pem").write_bytes(b"".join(pem.bytes() for pem in issued.cert_chain_pems))
    issued.private_key_pem.write_to_path(names[1])
    trusted.cert_pem.write_to_path(names[2])
    return TlsConfig(certificate_file=names[0], key_file=names[1], ca_file=names[2])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"not_after": in_days(9.5)}, "expires within 10 days"),
        ({"not_after": in_days(-1)}, "has expired"),
        ({"not_before": in_days(2)}, "is not valid before"),
        ({"signer": trustme.CA()}, "unable to get local issuer certificate"),
    ],
)
def test_the_reason_is_named(tmp_path, options, text):
    [warning] = Certificates(config_of(tmp_path, **options), for_peers=True).warnings()
    assert text in warning and "node.pem" in warning


def test_a_fit_certificate_has_no_warning_although_another_ca_has_expired(tmp_path):
    trusted = trustme.CA()
    config = config_of(tmp_path, trusted, trusted.create_child_ca(), not_after=in_days(31))
    expired = trustme.CA().issue_cert("other", not_after=in_days(-1))
    expired.cert_chain_pems[0].write_to_path(config.ca_file, append=True)
    certificates = Certificates(config, for_peers=True)
    assert certificates.warnings() == []
    assert set(certificates.expiries) == {"certificate_file", "ca_file"}


def test_a_ca_of_clients_need_not_have_signed_the_certificate(tmp_path):
    assert Certificates(config_of(tmp_path, signer=trustme.CA())).warnings() == []


def test_the_log_warns_once_and_again_for_new_files(tmp_path, caplog):
    certificates = Certificates(config_of(tmp_path, not_after=in_days(3)))
    certificates.watch()
    certificates.watch()
    assert caplog.text.count("expires within") == 1
    config_of(tmp_path, not_after=in_days(-3))
    certificates.watch(forced=True)
    assert "has expired" in caplog.text


@pytest.mark.parametrize(
    ("name", "damage", "text"),
    [
        ("node.key", "missing", "tls.key_file: .*node.key cannot be read"),
        ("ca.pem", "missing", "tls.ca_file: .*ca.pem cannot be read"),
        ("node.key", "password", "node.key has a password"),
        ("node.key", "binary", "node.key cannot be used: it has no private key"),
        ("node.pem", "cut", "node.pem cannot be used"),
    ],
)
def test_the_wrong_file_is_named(tmp_path, name, damage, text):
    config, path = config_of(tmp_path), tmp_path / name
    if damage == "missing":
        path.unlink()
    elif damage == "password":
        key = serialization.load_pem_private_key(path.read_bytes(), None)
        encryption = serialization.BestAvailableEncryption(b"secret")
        path.write_bytes(
            key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
        )
    else:
        path.write_bytes(b"\x30\x82" if damage == "binary" else path.read_bytes()[:300])
    with pytest.raises(ConfigError, match=text):
        Certificates(config)


def test_a_file_that_could_not_be_used_is_read_again_without_a_change(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(file_watch, "RETRY_S", 0)
    path = tmp_path / "secret"
    watch = FileWatch(str(path), kept="It stays")
    path.write_text("new")
    failures = [ConfigError("too many open files")] * 2

    def load():
        if failures:
            raise failures.pop()
        return path.read_text()

    with caplog.at_level(logging.ERROR):
        assert [watch.read(load) for _ in range(4)] == [None, None, "new", None]
    assert caplog.messages == ["too many open files. It stays"]
