"""`respraft docs` shows each page and file, under the names that messages and links use."""

import os
import re
import subprocess
import sys

import pytest

from respraft import manual
from respraft.cli.main import main
from tools.source import PROJECT


@pytest.fixture
def docs(capsys):
    def run(*words, code=0):
        assert main(["docs", *words]) == code
        output, errors = capsys.readouterr()
        assert not (output if code else errors)
        return output or errors

    return run


def test_the_overview_lists_pages_units_alerts_and_the_dashboard(docs):
    listed = set(re.findall(r"^  (\S+) +\S", docs(), re.MULTILINE))
    assert listed <= set(manual.names())
    assert {"docs/recovery.md", "SECURITY.md", "conf/respraft.service", "conf/alerts.yml"} < listed
    assert "grafana/dashboards/respraft.json" in listed


@pytest.mark.parametrize("name", ["docs/recovery.md", "`docs/recovery.md`.", "recovery.md", "Recovery"])
def test_a_page_is_found_as_people_write_it(docs, name):
    assert docs(name).startswith("# Recovery\n")


def test_a_page_comes_before_a_file_of_the_same_name_and_has_no_comments(docs):
    assert docs("--path", "security") == f"{PROJECT}/docs/security.md\n"
    assert docs("--path", "kubernetes") == f"{PROJECT}/docs/kubernetes.md\n"
    assert "<!--" in manual.text_of("docs/limits.md")
    assert "<!--" not in docs("limits")


@pytest.mark.parametrize("name", ["../conf/alerts.yml", "alerts.yml", "alerts"])
def test_a_file_is_printed_unchanged(docs, name):
    assert docs(name) == (PROJECT / "conf/alerts.yml").read_text()


def test_a_subject_stands_for_its_file(docs):
    assert docs("dashboard") == docs("grafana/dashboards/respraft.json")
    assert docs("redis.conf") == docs("docs/redis-conf.md")


def test_a_directory_lists_its_files(docs):
    assert "conf/helm/Chart.yaml" in docs("conf/helm/").splitlines()


def test_a_section_ends_at_the_next_heading_of_its_rank(docs):
    assert docs("tools#exit-codes") == docs("docs/tools.md#Exit codes")
    assert docs("tools#exit-codes").startswith("## Exit codes\n")
    section = "## A, b\n```sh\n# a comment\n```\n### C\n"
    assert manual.sections(f"# Top\n{section}## D\n")["a-b"] == section


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("docs/recovry.md", "Did you mean docs/recovery.md?"),
        ("../setup.py", "`respraft docs` lists them"),
        ("prometheus", "Give one of these: conf/"),
        ("units", "conf/respraft.service, conf/respraft@.service, conf/respraft-proxy.service"),
        ("#kill-a-node", "PAGE#kill-a-node"),
        ("tools#nothing", "exit-codes"),
    ],
)
def test_a_wrong_name_gets_advice(docs, name, error):
    assert error in docs(name, code=2)


def test_a_pager_may_be_closed_early():
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer) as pipe:
        words = [sys.executable, "-m", "respraft", "docs", "commands"]
        done = subprocess.run(words, stdout=pipe, stderr=subprocess.PIPE)
    assert (done.returncode, done.stderr) == (0, b"")
