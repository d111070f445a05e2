"""A node does not start with a package that would give it other results than its peers have."""

import os
import subprocess
import sys

import pytest

from respraft.daemon.known_answers import ANSWERS, check_packages
from respraft.storage.interface import StartRefused
from tests.integration.cluster import REPOSITORY
from tests.integration.ports import LOOPBACK, free_ports


def test_the_installed_packages_give_the_known_answers():
    check_packages()


@pytest.mark.parametrize("compute", [list, [].pop], ids=["wrong", "raises"])
def test_a_refusal_names_the_package_its_version_and_the_remedy(compute):
    for answer in ANSWERS:
        with pytest.raises(StartRefused, match=rf"{answer.package} \d.*-c constraints.txt {answer.package}`"):
            check_packages([answer._replace(compute=compute)])


@pytest.mark.slow
def test_a_node_with_a_wrong_package_exits_before_it_creates_its_directory(tmp_path):
    program = (
        "import xxhash, runpy; xxhash.xxh64_digest = bytes; runpy.run_module('respraft', {}, '__main__')"
    )
    command = [sys.executable, "-c", program, "server", "--dir", os.fspath(tmp_path / "data")]
    for name, port in zip(("client", "peer", "http"), free_ports(3), strict=True):
        command += [f"--{name}-listen", f"{LOOPBACK}:{port}"]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, timeout=120)
    assert done.returncode == 2 and "the package xxhash" in done.stderr
    assert not (tmp_path / "data").exists()
