"""Switches for replay are permanent. Those for peers go one release later."""

import re
from pathlib import Path

from respraft.compat import CURRENT, FEATURE_LEVEL, LIVE_LEVEL_MIN, OLDEST_LIVE_RELEASE
from respraft.peer_compat import PeerCompat
from respraft.version import VERSION
from tests.integration.releases import COMMITS

SOURCE = Path(__file__).parents[2] / "respraft"

APPLYING = (
    *("commands", "engine", "json", "keyspace", "lua", "rdb", "resp", "search"),
    *("library/adapter.py", "node/startup.py", "replica/abandonment.py", "replica/applier.py"),
    "replica/wall_offset.py",
)
"""The code that gives stored entries and rows their meaning."""


def test_no_switch_for_peers_has_expired():
    expired = [name for name, is_on in vars(PeerCompat(LIVE_LEVEL_MIN)).items() if is_on]
    assert not expired, "each peer has these: delete them, and the code for their absence"


def test_only_the_release_before_runs_beside_this_one():
    assert [release for release in COMMITS if release != VERSION][-1] == OLDEST_LIVE_RELEASE
    assert FEATURE_LEVEL - LIVE_LEVEL_MIN in (0, 1)


def test_each_permanent_switch_is_read_when_entries_are_applied():
    paths = [path for path in SOURCE.rglob("*.py") if str(path.relative_to(SOURCE)).startswith(APPLYING)]
    read = {name for path in paths for name in re.findall(r"\.(\w+)", path.read_text("utf-8"))}
    assert not vars(CURRENT).keys() - read, "a switch between running nodes belongs in peer_compat.py"
