"""A hook of MkDocs. The pages link to files outside docs/, so the site has the layout of the repository."""

import re
import shutil
from pathlib import Path
from typing import Any, Final

PROJECT: Final = Path(__file__).resolve().parents[1]
PAGES: Final = ("*.md", "benchmarks/*.md", "docs/*.md")
_LINK: Final = re.compile(r'(?:\]\(|<img [^>]*src=")(?!https?://)([^)#\s"]+)')
_BEFORE_STEP: Final = re.compile(r"\n\n(?: +\S.*\n)+(?=\d+\. )")
"""A later paragraph of a numbered step, directly before the next step."""
_MARKUP_OR_TEXT: Final = re.compile(r"(<(head|pre|script|style|svg)\b.*?</\2>|<[^>]*>)|[^<]+", re.DOTALL)
_HYPHENATED: Final = re.compile(r"[\w.]*(?:[-|]+[\w.@*]+)+")


def on_config(config: Any) -> None:
    source = PROJECT / "build" / "site-source"
    shutil.rmtree(source, ignore_errors=True)
    pages = [page for pattern in PAGES for page in PROJECT.glob(pattern)]
    linked = [page.parent / name for page in pages for name in _LINK.findall(page.read_text("utf-8"))]
    linked += [PROJECT / name for name in config.extra_css]
    for path in filter(Path.is_file, {path.resolve() for path in pages + linked}):
        copy = source / path.relative_to(PROJECT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)
    config.docs_dir = str(source)
    config.nav = [{"Home": "README.md"}, {"Contents": "docs/README.md"}, *_sections()]


def on_page_markdown(markdown: str, **_: object) -> str:
    """Add the empty lines that GitHub does not need. Without them, steps become a part of the one before."""
    return _BEFORE_STEP.sub(r"\g<0>\n", markdown)


def on_post_page(html: str, **_: object) -> str:
    """Keep names such as --dry-run on one line. CSS alone cannot forbid only the break at a hyphen."""
    return _MARKUP_OR_TEXT.sub(
        lambda part: part[1] or _HYPHENATED.sub(r'<span class="unbroken">\g<0></span>', part[0]), html
    )


def _sections() -> list[dict[str, Any]]:
    sections = []
    for section in (PROJECT / "docs/README.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        links = re.findall(r"^\| \[(.+?)\]\((.+?)\)", section, re.MULTILINE)
        pages = [{title: f"docs/{target}".replace("docs/../", "")} for title, target in links]
        sections.append({section.partition("\n")[0]: pages})
    return sections
