"""Cuts received bytes into the frames of `wire.py`."""

import struct
from typing import Any


class FrameReader:
    __slots__ = ("_header_bytes", "_parts", "_unpack", "held", "needed")

    def __init__(self, header: struct.Struct) -> None:
        """The second field of the header is the size of the body."""
        self._header_bytes: int = header.size
        self._unpack = header.unpack_from
        self._parts: list[bytes] = []
        self.held = 0
        """The bytes of an incomplete frame."""
        self.needed = 0
        """Its size, as far as that is known."""

    @property
    def kind(self) -> int:
        """The first byte of the incomplete frame."""
        return self._parts[0][0]

    def feed(self, data: bytes) -> list[tuple[Any, bytes]]:
        """Return the fields and the body of each frame that is complete now."""
        if self.held:
            self._parts.append(data)
            self.held += len(data)
            if self.held < self.needed:
                return []
            data = b"".join(self._parts)
            self._parts, self.held, self.needed = [], 0, 0
        frames: list[tuple[Any, bytes]] = []
        start, size = 0, len(data)
        while start < size:
            end = body = start + self._header_bytes
            if body <= size:
                fields = self._unpack(data, start)
                end += fields[1]
                if end <= size:
                    frames.append((fields, data[body:end]))
                    start = end
                    continue
            self._parts, self.held, self.needed = [data[start:]], size - start, end - start
            break
        return frames
