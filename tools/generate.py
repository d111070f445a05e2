"""Write the files that are derived from the code, or from Redis: `make generate`.

The files in `WHOLE` are generated as a whole. So is
respraft/engine/catalog/redis_commands.json, if the reference servers are installed. The pages in docs/ are
written by hand, except for two kinds of marks:

    <!-- NAME -->             A block. NAME is in `_BLOCKS`, or is the path of a program that the page shows.
    <!-- /NAME -->

    64 MiB<!-- NAME -->       A value. NAME is a constant, such as `engine.budget.WRITE_WORK_MAX`, or a
                              setting whose default the page shows, such as `client.max_clients`.

In conf/alerts.yml, only the thresholds that an alert shares with a finding are generated (`monitoring.py`).

`tests/project/test_generated.py` compares the files with what this module makes.
"""

import dataclasses
import importlib
import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from respraft.config import SECTIONS
from respraft.config.keys import KEYS, Key
from respraft.config.printing import example, explanations
from respraft.engine.catalog.documentation import PUBLISHED_PATH
from tools.command_list import command_list
from tools.dashboard import DASHBOARD_PATH, dashboard
from tools.deployment import manifest, sharded_manifest, unit_template
from tools.library_reference import library_reference
from tools.man_page import man_page
from tools.markdown import size, table
from tools.monitoring import (
    ALERTS_PATH,
    alert_table,
    finding_table,
    metric_table,
    proxy_metric_table,
    with_thresholds,
)
from tools.published import published_commands
from tools.source import PROJECT

CONFIG_PATH: Final = PROJECT / "conf/respraft.toml"
MAN_PAGE_PATH: Final = PROJECT / "docs/respraft.1"
FROM_CHART: Final = {
    PROJECT / "conf/kubernetes.yaml": manifest,
    PROJECT / "conf/kubernetes-sharded.yaml": sharded_manifest,
}
WHOLE: Final[dict[Path, Callable[[], str]]] = {
    CONFIG_PATH: example,
    DASHBOARD_PATH: dashboard,
    MAN_PAGE_PATH: man_page,
    PROJECT / "conf/respraft@.service": unit_template,
    **FROM_CHART,
}
PAGES: Final = sorted(set(PROJECT.glob("docs/*.md")) - WHOLE.keys())
PATHS: Final = (*WHOLE, ALERTS_PATH, *PAGES)


def setting_tables() -> str:
    """Return a table for each section of the configuration."""
    texts = explanations()
    parts = []
    for section in SECTIONS:
        rows = [
            (f"`{key}`", _default(key), texts[str(key)]) for key in KEYS.values() if key.section == section
        ]
        parts.append(
            f"## {section}\n\n{_purpose(texts[section])}\n\n{table(('setting', 'default', 'meaning'), rows)}"
        )
    return "\n".join(parts)


def _purpose(text: str) -> str:
    """Return the docstring of a section without the name in front of it."""
    text = text.partition("]: ")[2]
    return text[0].upper() + text[1:]


def _default(key: Key) -> str:
    """Return a default as the page shows it; "" if there is none, or the meaning explains it."""
    value = key.field.default
    if value in (None, "", (), dataclasses.MISSING):
        return ""
    return size(value) if key.is_size and value else f"`{json.dumps(value, default=str)}`"


_BLOCKS: Final = {
    "commands": command_list,
    "conf/alerts.yml": alert_table,
    "findings": finding_table,
    "library": library_reference,
    "metrics": metric_table,
    "proxy-metrics": proxy_metric_table,
    "settings": setting_tables,
}
_BLOCK: Final = re.compile(r"^<!-- (\S+) -->\n.*?^<!-- /\1 -->$", re.MULTILINE | re.DOTALL)
_VALUE: Final = re.compile(r"\d[\d,]*(?: bytes| [KMG]iB)?<!-- ([\w.]+) -->")


def generated(path: Path) -> str:
    """Return the text that one of `PATHS` should have."""
    if path in WHOLE:
        return WHOLE[path]()
    text = path.read_text(encoding="utf-8")
    return with_thresholds(text) if path == ALERTS_PATH else filled(text)


def filled(page: str) -> str:
    """Return a page with its blocks and values as the code has them."""
    return _VALUE.sub(_value, _BLOCK.sub(_block, page))


def _block(mark: re.Match[str]) -> str:
    name = mark[1]
    if name in _BLOCKS:
        text = _BLOCKS[name]()
    elif name.endswith(".py"):
        text = f"```python\n{(PROJECT / name).read_text(encoding='utf-8')}```\n"
    else:
        return mark[0]  # The benchmark writes its own block.
    return f"<!-- {name} -->\n\n{text}\n<!-- /{name} -->"


def _value(mark: re.Match[str]) -> str:
    place, _, name = mark[1].rpartition(".")
    try:
        if name.isupper():
            value = getattr(importlib.import_module(f"respraft.{place}"), name)
        else:
            value = {each.name: each.default for each in dataclasses.fields(SECTIONS[place])}[name]
    except (AttributeError, KeyError, ModuleNotFoundError) as error:
        raise LookupError(f"docs/ shows {mark[1]}, which does not exist. Correct its mark") from error
    return (size(value) if "bytes" in name.lower() else f"{value:,.0f}") + f"<!-- {mark[1]} -->"


def main() -> None:
    """Rewrite every file that is stale."""
    try:
        PUBLISHED_PATH.write_text(published_commands(), encoding="utf-8")
    except RuntimeError as error:
        print(f"kept {PUBLISHED_PATH.name}: {error}")
    for path in PATHS:
        if path in FROM_CHART and not shutil.which("helm"):
            print(f"kept {path.name}: helm is missing; `make tools` installs it")
            continue
        text = generated(path)
        if text != path.read_text(encoding="utf-8"):
            path.write_text(text, encoding="utf-8")
            print("wrote", path.relative_to(PROJECT))


if __name__ == "__main__":
    main()
