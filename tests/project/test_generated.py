"""Derived texts say what the code says. When one is stale: `make generate`, and read the diff."""

import re
import subprocess

import pytest

import respraft
from respraft.config import RaftConfig
from respraft.config.keys import KEYS
from respraft.config.loader import load
from respraft.server.commands.table import COMMANDS
from respraft.status import metrics
from tests.unit.server.commands.fakes import FakeServer
from tools import generate


def page(name):
    return (generate.PROJECT / "docs" / name).read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "path",
    [
        pytest.param(path, marks=pytest.mark.requires_tool("helm") if path in generate.FROM_CHART else ())
        for path in generate.PATHS
    ],
    ids=lambda path: path.name,
)
def test_the_file_is_not_stale(path):
    assert path.read_text(encoding="utf-8") == generate.generated(path)


def test_wrong_values_and_blocks_are_corrected():
    stale = "1,000<!-- keyspace.rows.record.DATABASES -->, 2 bytes<!-- client.inline_bytes_max -->"
    right = "16<!-- keyspace.rows.record.DATABASES -->, 64 KiB<!-- client.inline_bytes_max -->"
    assert generate.filled(stale) == right
    assert "class Counter" in generate.filled("<!-- examples/counter.py -->\n<!-- /examples/counter.py -->")


def test_a_threshold_that_differs_from_that_of_its_finding_is_corrected():
    right = generate.generated(generate.ALERTS_PATH)
    stale = right.replace("0.05", "0.25").replace("[2h]", "[12h]")
    assert stale != right == generate.with_thresholds(stale)


@pytest.mark.parametrize("lost", ["RespraftDataDiffers", "[2h]"])
def test_an_alert_that_has_lost_its_shared_threshold_is_an_error(lost):
    with pytest.raises(LookupError, match="RespraftDataDiffers"):
        generate.with_thresholds(generate.generated(generate.ALERTS_PATH).replace(lost, ""))


def test_a_mark_of_a_constant_that_is_gone_is_an_error():
    with pytest.raises(LookupError, match=r"engine\.budget\.GONE_MAX"):
        generate.filled("1<!-- engine.budget.GONE_MAX -->")


@pytest.mark.parametrize("path", generate.PAGES, ids=lambda path: path.name)
def test_each_mark_ends_a_value_or_belongs_to_a_block(path):
    text = re.sub(r"(\d|bytes|iB)<!-- \S+ -->", "", path.read_text(encoding="utf-8"))
    marks = re.findall(r"<!-- (\S+) -->", text)
    assert marks[1::2] == [f"/{name}" for name in marks[::2]]


def test_the_values_in_the_configuration_file_are_the_defaults():
    config = load(generate.CONFIG_PATH)

    assert config.raft == RaftConfig()
    assert [member.id for member in config.cluster.members] == [1, 2, 3]


@pytest.mark.requires_tool("groff")
def test_groff_accepts_the_manual_page():
    command = ["groff", "-man", "-Tascii", "-ww", str(generate.MAN_PAGE_PATH)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert not done.stderr


def test_a_command_that_differs_is_not_listed_with_the_summary_of_redis():
    [line] = re.findall(r"^- `SCRIPT KILL`.*", page("commands.md"), re.MULTILINE)
    assert "undo" in line and "Kill the script" not in line


def test_each_raft_command_has_a_section():
    names = {each.name.decode() for each in COMMANDS.commands if each.name.startswith(b"RAFT.")}
    assert set(re.findall(r"^## (RAFT\.\w+)$", page("raft-commands.md"), re.MULTILINE)) == names


def test_each_field_of_raft_status_is_described():
    status = FakeServer().run(b"RAFT.STATUS")
    section = page("raft-commands.md").partition("## RAFT.STATUS")[2].partition("## ")[0]
    described = re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE)
    assert described == [name.decode() for name in (*status, *status[b"members"][0])]


def test_each_exported_metric_is_listed():
    of_nodes = page("metrics.md").partition("\n## The proxy\n")[0]
    listed = re.findall(r"^\| `(\w+?)(?:_total)?` \|", of_nodes, re.MULTILINE)
    assert sorted(listed) == sorted(family.name for family in metrics.REGISTRY.collect())


def test_each_setting_is_listed_with_its_default():
    listed = dict(re.findall(r"^\| `([\w.]+)` \| (.*?) \|", page("settings.md"), re.MULTILINE))
    assert list(listed) == list(KEYS)
    assert (listed["client.bulk_bytes_max"], listed["cluster.secret_optional"]) == ("64 MiB", "`false`")


def test_each_public_name_has_an_entry():
    entries = re.findall(r"^(?:### |[-|] `)(\w+)", page("library-reference.md"), re.MULTILINE)
    assert set(respraft.__all__) <= set(entries)
