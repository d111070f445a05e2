"""The files of the manual, and where they are.

The repository has one copy of each file. `setup.py` copies them into `respraft/share/` of a wheel, in the
layout of the repository, so that links and cited paths are the same in both. `setup.py` runs this module
before anything is installed, so it imports only the standard library.
"""

import posixpath
import re
from pathlib import Path
from typing import Final

INSTALLED: Final = "respraft/share"

_TOP: Final = Path(__file__).resolve().parents[1]
ROOT: Final = _TOP / INSTALLED if (_TOP / INSTALLED).is_dir() else _TOP
"""The directory that has `docs/` and `conf/`. For an editable installation, that is the checkout."""

INDEX: Final = "docs/README.md"

FILES: Final = {
    "conf/respraft.toml": "a node's configuration, with every setting",
    "conf/respraft.service": "systemd unit of a node",
    "conf/respraft@.service": "systemd unit for a sharded cluster",
    "conf/respraft-proxy.service": "systemd unit of the proxy",
    "conf/respraft-proxy.socket": "the proxy's sockets, for systemd",
    "conf/redis-drop-in.conf": "runs a node in the systemd unit of Redis",
    "conf/haproxy.cfg": "HAProxy for three nodes",
    "conf/alerts.yml": "alerting rules for Prometheus",
    "conf/prometheus.yml": "scrape configuration for Prometheus",
    "grafana/dashboards/respraft.json": "Grafana dashboard",
    "grafana/provisioning/*/*.yml": "provisioning of Grafana",
    "conf/compose.sh": "starts both Compose files, with new secrets",
    "conf/compose.yaml": "three nodes in Docker Compose",
    "conf/compose-proxy.yaml": "an application and its proxy in Compose",
    "conf/containers/node-[123].toml": "a node's configuration for compose.yaml",
    "conf/containers/respraft.toml": "the configuration in the image",
    "conf/containers/redis/*": "",
    "conf/kubernetes.yaml": "three nodes in Kubernetes",
    "conf/kubernetes-sharded.yaml": "a sharded cluster in Kubernetes",
    "conf/kubernetes-proxy.yaml": "the proxy as a sidecar",
    "conf/helm/Chart.yaml": "the Helm chart",
    "conf/helm/values.yaml": "the chart's values, explained",
    "conf/helm/roll.sh": "replaces pods one at a time",
    "conf/helm/restore.sh": "restores a cluster in Kubernetes",
    "conf/helm/values.schema.json": "",
    "conf/helm/templates/*.yaml": "",
    "conf/helm/templates/*.tpl": "",
    "conf/helm/templates/NOTES.txt": "",
    "constraints.txt": "tested versions of packages, for pip -c",
    "examples/*.py": "an example program",
    "examples/clients/*.*": "failover with this driver",
    "docs/*.md": "",
    "README.md": "",
}
"""Patterns, with a description if the overview lists their files. There is no `conf/*`, because users keep
their own configuration and secrets there."""

_LINK: Final = re.compile(r'(?:\]\(|\bsrc=")([\w.@/-]+)[#)"]')
_CODE_OR_HEADING: Final = re.compile(r"^ *```[\s\S]*?```|^(#+) (.+)", re.MULTILINE)


def matching(pattern: str) -> list[str]:
    """Return the files for a pattern of `FILES`, without the hidden files and backups of editors."""
    found = [path for path in ROOT.glob(pattern) if re.fullmatch(r"\w.*\w", path.name)]
    return sorted(str(path.relative_to(ROOT)) for path in found)


def names() -> list[str]:
    """Return the paths of all files, relative to `ROOT`: those of `FILES`, and all that pages link to."""
    found: set[str] = set()
    waiting = [name for pattern in FILES for name in matching(pattern)]
    while waiting:
        name = waiting.pop()
        if name in found or name.startswith(("/", "..")) or not (ROOT / name).is_file():
            continue
        found.add(name)
        if name.endswith(".md"):
            waiting += [target_of(link, name) for link in _LINK.findall(text_of(name))]
    return sorted(found)


def text_of(name: str) -> str:
    """Return the Markdown of a page."""
    return (ROOT / name).read_text(encoding="utf-8")


def target_of(link: str, page: str) -> str:
    """Return the path that a relative link on a page leads to."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def anchor_of(heading: str) -> str:
    """Return what follows the `#` in a link to a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def sections(text: str) -> dict[str, str]:
    """Return the sections of a page by their anchors. Each includes its subsections."""
    headings = [each for each in _CODE_OR_HEADING.finditer(text) if each[1]]
    found: dict[str, str] = {}
    for number, heading in enumerate(headings, 1):
        end = next((each.start() for each in headings[number:] if len(each[1]) <= len(heading[1])), None)
        found.setdefault(anchor_of(heading[2]), text[heading.start() : end])
    return found
