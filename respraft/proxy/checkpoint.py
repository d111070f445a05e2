"""What a proxy keeps of a connection for its next node, besides the bytes (`kept.py`)."""

from dataclasses import dataclass, field

from respraft.proxy import wire


@dataclass(slots=True)
class Checkpoint:
    """`wire.Hello` and the flags explain the fields."""

    history: int = 0
    is_open: bool = False
    answered: int = 0
    answered_s: float = 0.0
    kept_position: int = 0
    seen: int = 0
    state: bytes = b""
    names: dict[wire.Name, None] = field(default_factory=dict)
    cursor: wire.Cursor | None = None
    is_fragile: bool = False
    caches: bool = False

    def take(self, news: wire.News) -> None:
        if news.state is not None:
            self.state = news.state
        for name, has_begun in news.names:
            if has_begun:
                self.names[name] = None
            else:
                self.names.pop(name, None)
        self.cursor = news.cursor or self.cursor
