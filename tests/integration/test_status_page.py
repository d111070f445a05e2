"""The status page in a real browser, from real nodes."""

import json
import os
import re
import subprocess
from html import unescape
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually

BROWSER: Final = (
    "chromium",
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
AS_ROOT: Final = ("--no-sandbox", "--no-zygote")
"""Chromium has no sandbox for root. It opens only pages of this test."""


def page_text(url: str, profile: Path) -> str:
    """Return the text of a page after its script has run for three seconds of the browser's clock."""
    command = [
        *BROWSER,
        *(AS_ROOT if os.geteuid() == 0 else ()),
        f"--user-data-dir={profile}",
        "--virtual-time-budget=3000",
        "--dump-dom",
        url,
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=240)
    body = re.sub(r"<(style|script)>.*?</\1>|<wbr>", "", done.stdout, flags=re.DOTALL)
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", body)).split())


@pytest.mark.requires_tool("chromium")
def test_the_page_of_each_node_says_which_one_is_dead(cluster: Cluster, tmp_path: Path) -> None:
    victim, other = cluster.followers()

    def states() -> dict[int, str]:
        figures: dict[str, Any] = json.loads(cluster.http(other, "/status.json")[1])
        return {row["id"]: row["state"] for row in figures["nodes"]}

    everybody = {cluster.leader(): "leader", victim: "follower", other: "follower"}
    eventually(lambda: states() == everybody, what="each node has heard of the others")
    cluster.kill(victim)
    eventually(lambda: states() == {**everybody, victim: "not running"}, what="the dead node is noticed")
    text = page_text(f"http://127.0.0.1:{cluster.nodes[other].http_port}/", tmp_path / "profile")
    assert "The cluster works, but something is wrong." in text
    assert f"Node {victim} does not run" in text
    assert f"{victim} 127.0.0.1:{cluster.nodes[victim].client_port} \u25cb not running" in text
    assert f"{other} 127.0.0.1:{cluster.nodes[other].client_port} \u25cf follower 0" in text
    assert f"cannot connect to node {victim}" in text
    assert re.search(rf"\d {victim} respraft \S+: node {victim} of cluster", text), (
        "an event of the dead node"
    )
