"""redis-py's own tests of JSON and search. They are downloaded with the sources of the installed release."""

import os
import re
import subprocess
import sys

import pytest
import redis

from tests.integration.cluster import Cluster
from tests.integration.ports import LOOPBACK

LACKING = r"respraft has (no|only)"
"""What respraft refuses by name."""

NEEDED = ("coverage", "pybreaker", "pytest-asyncio", "pytest-timeout", "ujson")

DIFFERING = {
    "test_scores": "It wants TFIDF, the default of Redis 7.4. The default is BM25STD, as in Redis 8.",
    "test_scorer": "The same.",
    "test_aggregations_groupby": "It wants FIRST_VALUE in the order of writes, and not of keys.",
    "test_index_definition": "It hides the refusal of FILTER.",
    "test_dialect": "It needs FT.EXPLAIN.",
    "test_search_resp3_bytes_keys": "With --protocol 3, it gets the raw reply and wants an object.",
    "test_aggregate_resp3_bytes_keys": "The same.",
}


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    directory = tmp_path_factory.mktemp("redis-py")
    download = [
        "pip",
        "download",
        "--quiet",
        "--no-deps",
        "--no-binary",
        "redis",
        f"redis=={redis.__version__}",
    ]
    subprocess.run([sys.executable, "-m", *download], cwd=directory, check=True)
    subprocess.run(["tar", "-xzf", next(directory.glob("*.tar.gz"))], cwd=directory, check=True)
    # As a plugin, pytest-asyncio would change the runs of our own tests.
    install = ["pip", "install", "--quiet", "--no-deps", "--target", "needed", *NEEDED]
    subprocess.run([sys.executable, "-m", *install], cwd=directory, check=True)
    return next(directory.glob("redis-*/tests")).parent


def outcomes(sources, tmp_path, file, protocol):
    """Return how many tests pass, and the message of each one that fails."""
    with Cluster(tmp_path, nodes=1) as cluster:
        url = f"redis://{LOOPBACK}:{cluster.start().wait_for_features().nodes[1].client_port}/0"
        options = ["--redis-url", url, "--redis-mod-url", url, "--protocol", protocol, "-rfE", "--tb=no"]
        done = subprocess.run(
            [sys.executable, "-m", "pytest", f"tests/{file}", *options],
            cwd=sources,
            env=os.environ | {"COLUMNS": "1000", "PYTHONPATH": str(sources.parent / "needed")},
            capture_output=True,
            text=True,
        )
    passed = re.search(r"(\d+) passed", done.stdout)
    assert passed, done.stdout + done.stderr
    return int(passed[1]), re.findall(r"^(?:FAILED|ERROR) \S*::(\w+)(.*)$", done.stdout, re.MULTILINE)


@pytest.mark.parametrize("protocol", ["2", "3"])
def test_no_test_of_json_fails(sources, tmp_path, protocol):
    """Six skip themselves: they need Redis 8.8, or a version of the module that does not exist."""
    passed, failed = outcomes(sources, tmp_path, "test_json.py", protocol)
    assert passed > 50 and failed == []


@pytest.mark.parametrize("protocol", ["2", "3"])
def test_a_test_of_search_fails_only_for_what_is_refused_by_name(sources, tmp_path, protocol):
    passed, failed = outcomes(sources, tmp_path, "test_search.py", protocol)
    unexplained = [each for each in failed if each[0] not in DIFFERING and not re.search(LACKING, each[1])]
    assert passed > 60 and unexplained == []
