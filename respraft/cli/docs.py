"""`respraft docs`: the installed manual, and the files that it mentions."""

import argparse
import difflib
import posixpath
import re
import sys
from pathlib import PurePosixPath
from typing import Final

from respraft import manual
from respraft.cli.output import printing
from respraft.config import ConfigError

_INDEX_LINE: Final = re.compile(r"^## (.+)|^\| \[.+?\]\((.+?)\) \| (.+) \|$", re.MULTILINE)
_COMMENT: Final = re.compile(r"^<!--[^>]*-->\n+|<!--[^>]*-->", re.MULTILINE)


def add_parser(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the subcommand."""
    parser = commands.add_parser(
        "docs",
        help="show the manual, systemd units, alerts and dashboard",
        description="Without NAME, list the pages of the manual and the files for deployments. With NAME, "
        "print one of them. For example: respraft docs docs/recovery.md | less",
    )
    parser.add_argument(
        "name",
        nargs="?",
        metavar="NAME",
        help="a path as a message or a link gives it, or only its last part: docs/recovery.md, recovery, "
        "alerts.yml. PAGE#HEADING prints one section",
    )
    parser.add_argument("--path", action="store_true", help="print where the file or directory is")


def run(arguments: argparse.Namespace) -> int:
    """Print what the arguments ask for, and return the exit code."""
    if not (manual.ROOT / manual.INDEX).is_file():
        raise ConfigError(f"the manual is missing from {manual.ROOT}. Install respraft again from its wheel")
    # A path that was copied from a sentence may have its quotes and its full stop.
    asked, _, heading = (arguments.name or "").lstrip("`\"'( ").rstrip("`\"').,:; ").partition("#")
    if heading and not asked:
        raise ConfigError(f"name the page before the section, as in 'PAGE#{manual.anchor_of(heading)}'")
    name = _find(asked) if asked else ""
    if arguments.path:
        output = bytes(manual.ROOT / name) + b"\n"
    elif name.endswith(".md"):
        output = _COMMENT.sub("", _section(name, heading) if heading else manual.text_of(name)).encode()
    elif (manual.ROOT / name).is_file():
        output = (manual.ROOT / name).read_bytes()
    else:
        lines = [each for each in manual.names() if each.startswith(f"{name}/")] if name else _overview()
        output = "".join(f"{line}\n" for line in lines).encode(errors="surrogateescape")
    with printing(reader_may_stop=True):
        if sys.stdout:
            sys.stdout.buffer.write(output)
    return 0


def _find(asked: str) -> str:
    """Return the path of the file or directory that a name stands for."""
    files = manual.names()
    paths = {*files, *(str(parent) for name in files for parent in PurePosixPath(name).parents[:-1])}
    wanted = re.sub(r"^(\.\./)+", "", posixpath.normpath(asked))
    page = re.sub(r"[._ ]", "-", wanted)
    for path in (wanted, f"docs/{wanted}", f"docs/{page}.md", f"{wanted}.md", f"conf/{wanted}"):
        if path in paths:
            return path
    last_part = re.compile(rf"(.*/)?{re.escape(wanted)}(\.\w+)?", re.IGNORECASE)
    found = sorted(filter(last_part.fullmatch, paths)) or _described_as(wanted)
    if len(found) == 1:
        return found[0]
    if found:
        raise ConfigError(f"{asked!r} fits several files. Give one of these: {', '.join(found)}")
    stems = {PurePosixPath(name).stem: name for name in files}
    close = difflib.get_close_matches(PurePosixPath(wanted).stem, stems, n=1, cutoff=0.75)
    advice = f"Did you mean {stems[close[0]]}? " if close else ""
    raise ConfigError(f"the manual has no page or file {asked!r}. {advice}`respraft docs` lists them")


def _described_as(word: str) -> list[str]:
    """Return the files whose description in the overview has a word, such as "dashboard"."""
    has_word = re.compile(rf"\b{re.escape(word.removesuffix('s'))}s?\b", re.IGNORECASE).search
    return [name for each, text in manual.FILES.items() if has_word(text) for name in manual.matching(each)]


def _section(page: str, heading: str) -> str:
    sections = manual.sections(manual.text_of(page))
    if manual.anchor_of(heading) not in sections:
        raise ConfigError(f"{page} has no section {heading!r}. It has: {', '.join(sections)}")
    return sections[manual.anchor_of(heading)]


def _overview() -> list[str]:
    lines = []
    for title, link, summary in _INDEX_LINE.findall(manual.text_of(manual.INDEX)):
        lines += ["", f"{title}:"] if title else [f"  {manual.target_of(link, manual.INDEX):26} {summary}"]
    lines += ["", "Files:"]
    for pattern, summary in manual.FILES.items():
        lines += [f"  {name:34} {summary}" for name in manual.matching(pattern) if summary]
    return [
        "`respraft docs NAME` prints one of these. For example: respraft docs tutorial | less",
        *lines,
        "",
        f"All of them are in {manual.ROOT}",
    ]
