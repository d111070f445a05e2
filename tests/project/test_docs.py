"""The docs refer only to what exists, and every page can be found from the README."""

import re
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import pytest

import respraft
from respraft import manual
from respraft.commands.internal import REPLICATED
from respraft.server.commands.settings import SETTINGS
from tests.integration.releases import COMMITS, code_of
from tools.manual import on_page_markdown

PROJECT: Final = Path(__file__).parents[2]
DOCUMENTS: Final = [
    path for place in ("", "docs", "benchmarks") for path in sorted((PROJECT / place).glob("*.md"))
]
UNVERSIONED: Final = {".git", ".venv", "build", "data", "respraft-data"}

_CODE_BLOCK: Final = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
_LINK: Final = re.compile(r"\]\((?!https?://)([^)#\s]*)(?:#([^)\s]+))?\)")
_PATH: Final = re.compile(r"(?<![\w./-])((\.?\w+)/[\w/*.@-]*[\w/*])")
"""A relative path, and its first directory."""
_CITATION: Final = re.compile(r'(?:"([A-Z][^"\n]*)"\s+in\s+`?)?(docs/[\w-]+\.md)(?:#([\w-]+))?')
"""A page that a message or a comment names, and the heading if it quotes one."""


def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def _prose(document: Path) -> str:
    return _CODE_BLOCK.sub("", _text(document))


def _headings(document: Path) -> list[str]:
    return re.findall(r"^#+ (.+)$", _prose(document), re.MULTILINE)


def _anchors(document: Path) -> set[str]:
    return set(manual.sections(document.read_text(encoding="utf-8")))


def test_links_lead_to_files_and_headings_that_exist() -> None:
    broken = []
    for document in DOCUMENTS:
        for target, anchor in _LINK.findall(_prose(document)):
            path = document.parent / target if target else document
            if not path.exists() or (anchor and anchor not in _anchors(path)):
                broken.append(f"{document.name}: {target}#{anchor}")
    assert broken == []


def test_paths_that_documents_name_exist() -> None:
    """A path begins at the root of the repository or of the package."""
    roots = (PROJECT, PROJECT / "respraft")
    directories = {path.name for root in roots for path in root.iterdir() if path.is_dir()} - UNVERSIONED
    missing = [
        f"{document.name}: {name}"
        for document in DOCUMENTS
        for name, directory in _PATH.findall(_text(document))
        if directory in directories and not any(any(root.glob(name)) for root in roots)
        if not name.startswith(("conf/secrets", "conf/.env"))  # Users of Compose create these.
    ]
    assert missing == []


def test_make_targets_that_documents_name_exist() -> None:
    targets = set(re.findall(r"^([a-z-]+):", _text(PROJECT / "Makefile"), re.MULTILINE))
    for document in DOCUMENTS:
        named = set(re.findall(r"(?:`|^)make ([a-z-]+)(?=`|$| +[#A-Z])", _text(document), re.MULTILINE))
        assert named <= targets, document.name


def test_each_guarantee_has_tests_that_exist() -> None:
    guarantees = _text(PROJECT / "README.md").partition("\n## Guarantees\n")[2].partition("\n## ")[0]
    section = _text(PROJECT / "docs/testing.md").partition("\n## Before 1.0\n")[2].partition("\n## ")[0]
    first_column = re.compile(r"^\| (.+?) \|", re.MULTILINE)
    assert first_column.findall(section) == first_column.findall(guarantees) != []
    code = "".join(map(_text, PROJECT.glob("tests/*/test_*.py")))
    assert [name for name in re.findall(r"`(test_\w+)`", section) if f"def {name}(" not in code] == []


def test_the_index_has_every_page() -> None:
    index = PROJECT / "docs/README.md"
    listed = {(index.parent / target).resolve() for target, _ in _LINK.findall(_text(index))}
    assert listed == {path.resolve() for path in set(DOCUMENTS) - {index, PROJECT / "README.md"}}


@pytest.mark.parametrize("commit", [None, COMMITS["0.8.0"]], ids=["present", "0.8.0"])
def test_pages_and_headings_that_messages_cite_exist(commit: str | None, tmp_path: Path) -> None:
    code = PROJECT if commit is None else code_of(commit, tmp_path)
    sources = [*(code / "respraft").rglob("*.py"), *(code / "conf").rglob("*.*")]
    assert sources
    for source in sources:
        for heading, page, anchor in _CITATION.findall(_text(source)):
            assert (PROJECT / page).exists(), f"{source.name} cites {page}"
            assert not anchor or anchor in _anchors(PROJECT / page), f"{source.name} cites {page}#{anchor}"
            assert not heading or heading in _headings(PROJECT / page), f"{source.name} cites {heading!r}"


def test_the_site_keeps_steps_apart_after_one_with_several_paragraphs() -> None:
    first, others = "1. Find it.\n\n   It is in\n   the log.\n", "2. Stop it\n   now.\n3. Restore it.\n"
    assert on_page_markdown(first + others) == f"{first}\n{others}"


def test_the_library_tutorial_uses_only_public_names() -> None:
    used = set(re.findall(r"\brespraft\.(\w+)", _text(PROJECT / "docs/library.md")))
    assert "Machine" in used
    assert used <= {*respraft.__all__, "testing"}


def test_the_configuration_guide_names_each_setting_that_can_change() -> None:
    guide = manual.sections(_text(PROJECT / "docs/settings.md"))["change-settings-at-run-time"]
    patterns = re.findall(r"`([\w*-]+)`", guide)
    names = [*REPLICATED, *(name for name, setting in SETTINGS.items() if setting.keys)]
    assert [name for name in names if not any(fnmatchcase(name, pattern) for pattern in patterns)] == []


def test_the_example_of_a_command_is_the_code() -> None:
    text = (PROJECT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    example = text.partition("```python\n")[2].partition("```")[0]
    assert example and example in (PROJECT / "respraft/commands/strings.py").read_text(encoding="utf-8")
