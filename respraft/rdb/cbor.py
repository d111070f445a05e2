"""JSON values as Redis 8.8 stores them: CBOR (RFC 8949), with the typed arrays of RFC 8746.

RESTORE runs this in a log entry. So it is charged, and takes only what stands for a JSON value.
"""

import math
import struct
from typing import Any, Final

from respraft.json.text import DEPTH_MAX, VALUES_MAX, compact
from respraft.rdb.primitives import BadValue, Reader, Spend

_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _ARRAY, _MAP, _TAG, _OTHER = range(8)
_LONG: Final = 24
"""From here on, the low five bits of a first byte mean that 1, 2, 4 or 8 bytes follow."""

_CONSTANTS: Final = {20: False, 21: True, 22: None}
_FLOATS: Final = {25: ">e", 26: ">f", 27: ">d"}
_BFLOAT16: Final = 0x10000
"""The module's own tag. Such a number is the upper half of a float."""
_ELEMENTS: Final = dict(zip((64, 69, 70, 71, 72, 77, 78, 79, 84, 85, 86), "BHIQbhiqefd", strict=True))
"""The format of `struct` for each tag. All are little-endian."""


def text_of(data: bytes, spend: Spend) -> bytes:
    """Return the JSON text. Raises BadValue."""
    decoder = _Decoder(Reader(data, spend))
    value = decoder.value(0)
    if decoder.reader.left:
        raise _damaged()
    return compact(value)


def _damaged() -> BadValue:
    return BadValue("a JSON value is damaged")


class _Decoder:
    def __init__(self, reader: Reader) -> None:
        self.reader: Final = reader
        self._values = 0

    def value(self, depth: int) -> Any:
        kind, low, number = self._head()
        if kind in (_UNSIGNED, _NEGATIVE):
            return number if kind == _UNSIGNED else -1 - number
        if kind == _TEXT:
            try:
                return self.reader.take(number).decode()
            except UnicodeDecodeError:
                raise _damaged() from None
        if kind in (_ARRAY, _MAP) and depth < DEPTH_MAX:
            self._count(number, 2 * number)
            if kind == _ARRAY:
                return [self.value(depth + 1) for _ in range(number)]
            return {self._name(): self.value(depth + 1) for _ in range(number)}
        if kind == _TAG:
            return self._numbers(number)
        if kind == _OTHER and low in _CONSTANTS:
            return _CONSTANTS[low]
        if kind == _OTHER and low in _FLOATS:
            [real] = struct.unpack(_FLOATS[low], number.to_bytes(1 << low - _LONG, "big"))
            return real if math.isfinite(real) else None
        raise _damaged()

    def _head(self) -> tuple[int, int, int]:
        kind, low = divmod(self.reader.take(1)[0], 32)
        if low > _LONG + 3:  # Redis writes no item of indefinite length.
            raise _damaged()
        return kind, low, low if low < _LONG else int.from_bytes(self.reader.take(1 << low - _LONG), "big")

    def _name(self) -> str:
        if type(name := self.value(DEPTH_MAX)) is not str:
            raise _damaged()
        return name

    def _numbers(self, tag: int) -> list[Any]:
        kind, _, size = self._head()
        letter = "H" if tag == _BFLOAT16 else _ELEMENTS.get(tag)
        if kind != _BYTES or letter is None or size % struct.calcsize(letter):
            raise _damaged()
        data, count = self.reader.take(size), size // struct.calcsize(letter)
        self._count(count, count // 4)
        if tag == _BFLOAT16:
            wide = bytearray(2 * size)
            wide[2::4], wide[3::4] = data[::2], data[1::2]
            data, letter = bytes(wide), "f"
        return list(struct.unpack(f"<{count}{letter}", data))

    def _count(self, values: int, elements: int) -> None:
        self._values += values
        if self._values > VALUES_MAX:
            raise BadValue(f"a JSON value has more than {VALUES_MAX} parts")
        self.reader.spend(elements)
