"""A file as people save it gives the same configuration as a clean one, or an error that names the cause."""

import re
from pathlib import Path

import pytest

from respraft.config import ConfigError
from respraft.config.foreign import COUNTERPARTS
from respraft.config.keys import KEYS, SHORT_FLAGS
from respraft.config.loader import load, parse

TEXT = '# For Zo\u00eb.\n[node]\ndata_dir = "d\u00e4ta"\n\n[client]\nmax_clients = 5\n'


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_encoding_and_line_ends_do_not_matter(tmp_path, encoding, line_end):
    (tmp_path / "n.toml").write_bytes(TEXT.replace("\n", line_end).encode(encoding))
    assert load(tmp_path / "n.toml") == parse(TEXT)


@pytest.mark.parametrize(
    ("key", "written", "value"),
    [
        ("node.memory_bytes", '"512mb"', 512 << 20),
        ("node.memory_bytes", '"512M"', 512_000_000),
        ("node.memory_bytes", '"1.5 GiB"', 3 << 29),
        ("node.memory_bytes", '"1Gi"', 1 << 30),
        ("raft.batch_bytes_max", '"1k"', 1000),
        ("peer.snapshot_bytes_per_second", '"1mb/s"', 1 << 20),
        ("client.park_ms", '"2.5s"', 2500),
        ("peer.reconnect_ms_max", '"1m"', 60_000),
        ("client.idle_timeout_s", '"1h30m"', 5400),
        ("client.idle_timeout_s", '"5000ms"', 5),
        ("client.slowlog_slower_than_us", '"10ms"', 10_000),
        ("client.slowlog_slower_than_us", '" -1 "', -1),
        ("client.trust_network", '"Yes"', True),
        ("client.cluster_replies", '"no"', False),
        ("client.tls", "false", "off"),
    ],
)
def test_a_value_may_have_a_unit_or_quotes(key, written, value):
    section, name = key.split(".")
    assert getattr(getattr(parse(f"{key} = {written}"), section), name) == value


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('client.idle_timeout_s = "1500ms"', "it must be a multiple of 1s"),
        ('client.park_ms = "5mb"', 'a time such as "5s"'),
        ('client.park_ms = "-5s"', 'a time such as "5s"'),
        ('node.memory_bytes = "1,5gb"', 'a size such as "512mb"'),
        ('client.max_clients = "5s"', "it must be a whole number"),
        ("node.memory_bytes = 512mb\n", "Put the value of node.memory_bytes in quotes"),
        ("[client]\nrequirepass = hunter2", "Put the value of requirepass in quotes"),
        ("[client]\nrequirepass = \u201chunter2\u201d\n", "left double quotation mark"),
        ('node.data_dir = "C:\\data"\n', "single quotes"),
        ('node.data_dir = "~no-such-user/d"', "~no-such-user is no home directory"),
        ("```toml\n[node]\n```\n", "belong to Markdown"),
        ("port = 6379", "port is not known; did you mean client.listen?"),
        ("[peer]\nport = 1", "did you mean peer.listen?"),
        ('[client]\npassword = "hunter2"', "did you mean client.requirepass?"),
        ('[node]\ndata-dir = "d"', "did you mean node.data_dir?"),
        ('[server]\nbind = "a"', "server.bind is not known; did you mean client.listen?"),
        ('[cluster]\ninitial-cluster = "a"', "did you mean cluster.members?"),
        ("[raft]\nelection_timeout = 1", "did you mean raft.election_timeout_ms?"),
        ('ETCD_DATA_DIR="d"', "did you mean node.data_dir?"),
        ('appendfsync = "always"', "every write is on disk"),
        ("name: 'hunter2'\ndata-dir: d\n", "is a YAML file of etcd"),
        ("client-transport-security:\n  cert-file: c\n", "cert-file: tls.certificate_file"),
    ],
)
def test_an_error_names_the_cause_and_no_secret(text, said):
    with pytest.raises(ConfigError, match=re.escape(said)) as caught:
        parse(text)
    assert "hunter2" not in str(caught.value)


def test_an_empty_file_is_refused(tmp_path):
    (tmp_path / "n.toml").write_text("\n")
    with pytest.raises(ConfigError, match="n.toml: has no settings"):
        load(tmp_path / "n.toml")


def test_other_names_lead_to_keys_that_exist():
    assert {*COUNTERPARTS.values(), *SHORT_FLAGS} <= set(KEYS)


def test_a_tilde_is_the_home_directory_unless_an_earlier_release_has_created_that_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/somewhere")
    text = 'node.data_dir = "~/data"\nbackup.directory = "~/backups"\nclient.acl_file = "~/acl"'
    config = parse(text)
    assert config.node.data_dir == Path("/somewhere/data")
    assert (config.backup.directory, config.client.acl_file) == ("/somewhere/backups", "/somewhere/acl")
    (tmp_path / "~/data").mkdir(parents=True)
    config = parse(text)
    assert config.node.data_dir == Path("~/data") and str(tmp_path) in config.warnings[0]
