"""Reads and writes notes: small JSON files in the data directory, which tell a later start something."""

from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import msgspec

from respraft.storage.directory import new_file, unlink_durably
from respraft.storage.interface import StartRefused

DAMAGE: Final = (msgspec.DecodeError, UnicodeError)
ANY_FAILURE: Final = (*DAMAGE, OSError)


@dataclass(frozen=True)
class Note[Content]:
    """A file's name, from `files.py`, and the type of its content. Methods block, and raise OSError."""

    name: str
    content_type: type[Content]
    _: KW_ONLY
    ignores: tuple[type[Exception], ...] = ()
    """The errors with which the note counts as missing: `DAMAGE` or `ANY_FAILURE`."""
    refusal: str = ""
    """Other damage raises StartRefused with this text, which has `{path}` and `{error}`. "": DecodeError."""
    is_indented: bool = False
    mode: int = 0o600

    def read(self, directory: Path) -> Content | None:
        """Return the content, or None if the note is missing."""
        path = directory / self.name
        try:
            return self.decode(path.read_bytes())
        except ANY_FAILURE as error:
            if isinstance(error, (FileNotFoundError, *self.ignores)):
                return None
            if isinstance(error, DAMAGE) and self.refusal:
                raise StartRefused(self.refusal.format(path=path, error=error)) from error
            raise

    def write(self, directory: Path, content: Content) -> None:
        """Replace the note, atomically and durably."""
        with new_file(directory / self.name, self.mode) as file:
            file.write(self.encode(content))

    def remove(self, directory: Path) -> None:
        unlink_durably(directory / self.name)

    def encode(self, content: Content) -> bytes:
        text = msgspec.json.encode(content)
        return msgspec.json.format(text) + b"\n" if self.is_indented else text

    def decode(self, text: bytes) -> Content:
        return msgspec.json.decode(text, type=self.content_type)
