"""Pages that only link to the new place of their topic, for readers of a checkout or of the site."""

from typing import Final

from respraft import manual

CITED: Final = (
    "back-to-redis",
    "bad-entries",
    "hosts",
    "long-commands",
    "lost-groups",
    "proxy-setup",
    "sizing",
    "slot-owners",
)
"""The pages of `manual.MOVED` that messages and configuration files of earlier releases cite.
docs/operating.md had several topics, and is written by hand."""


def moved_page(name: str) -> str:
    page, _, anchor = manual.MOVED[name].partition("#")
    text = manual.text_of(f"docs/{page}")
    title = (manual.sections(text)[anchor] if anchor else text).partition("\n")[0].lstrip("# ")
    return f"# {title}\n\nThis topic is in [{page}]({manual.MOVED[name]}).\n"
