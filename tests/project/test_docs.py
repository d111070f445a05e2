"""Documents refer to what exists, and say something of everything that they must."""

import re
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from respraft.commands.internal import REPLICATED
from respraft.server.commands.settings import SETTINGS

PROJECT: Final = Path(__file__).parents[2]
DOCUMENTS: Final = [*sorted(PROJECT.glob("*.md")), *sorted((PROJECT / "docs").glob("*.md"))]
README_LINES_MAX: Final = 200
ARCHITECTURE_LINES_MAX: Final = 300

_LINK: Final = re.compile(r"\]\((?!https?://)([^)#\s]*)(?:#([^)\s]+))?\)")
_MODULE: Final = re.compile(
    r"`((?:respraft|tests|commands|keyspace|node|peer|raft|replica|resp|server|storage)/[\w/*.]+)`"
)


def _anchors(document: Path) -> set[str]:
    headings = re.findall(r"^#+ (.+)$", document.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_relative_links_lead_somewhere() -> None:
    for document in DOCUMENTS:
        for target, anchor in _LINK.findall(document.read_text(encoding="utf-8")):
            path = document.parent / target if target else document
            assert path.exists(), f"{document.name} links to {target}, which does not exist"
            assert not anchor or anchor in _anchors(path), (
                f"{document.name}: {target}#{anchor} has no heading"
            )


def test_modules_that_documents_name_exist() -> None:
    for document in DOCUMENTS:
        for name in _MODULE.findall(document.read_text(encoding="utf-8")):
            found = [*PROJECT.glob(name), *(PROJECT / "respraft").glob(name)]
            assert found, f"{document.name} names {name}, which does not exist"


def test_the_operating_guide_names_each_setting_that_can_change() -> None:
    guide = (PROJECT / "docs/operating.md").read_text(encoding="utf-8")
    patterns = re.findall(r"`([\w*-]+)`", guide)
    names = [*REPLICATED, *(name for name, setting in SETTINGS.items() if setting.keys)]
    assert [name for name in names if not any(fnmatchcase(name, pattern) for pattern in patterns)] == []


def test_the_first_pages_are_short() -> None:
    for path, most in (("README.md", README_LINES_MAX), ("docs/architecture.md", ARCHITECTURE_LINES_MAX)):
        lines = (PROJECT / path).read_text(encoding="utf-8").splitlines()
        assert len(lines) <= most, f"{path} has {len(lines)} lines"


def test_the_example_of_a_command_is_the_code() -> None:
    text = (PROJECT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    example = text.partition("```python\n")[2].partition("```")[0]
    assert example and example in (PROJECT / "respraft/commands/strings.py").read_text(encoding="utf-8")
