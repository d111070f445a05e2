"""Writes an RDB file.

file      REDIS0010 or VALKEY080 | auxiliary fields | functions | databases | 0xff | CRC-64 (8 bytes)
database  0xfe, number | 0xfb, keys, keys with a TTL | entries
entry     [0xfc, expire time (8 bytes)] | form of the value | key | value
"""

from collections.abc import Iterable
from typing import BinaryIO, Final

from respraft.byte_strings import BYTE
from respraft.rdb.dump import crc64
from respraft.rdb.file_format import Code
from respraft.rdb.primitives import encode_length, encode_string
from respraft.rdb.versions import REDIS_7_0, is_valkey

_BUFFER_BYTES: Final = 256 << 10


class RdbWriter:
    """Writes one file sequentially. All methods raise OSError if the file cannot be written."""

    def __init__(self, file: BinaryIO, version: int = REDIS_7_0) -> None:
        """Write the beginning of the file."""
        self._file = file
        self._parts: list[bytes] = []
        self._size = 0  # The size of the parts.
        self._crc = 0
        self._write((b"VALKEY%03d" if is_valkey(version) else b"REDIS%04d") % version)

    def field(self, name: bytes, value: bytes) -> None:
        """Write an auxiliary field. Redis shows some of them in its log."""
        self._write(BYTE[Code.FIELD] + encode_string(name) + encode_string(value))

    def library(self, code: bytes) -> None:
        """Write a library of functions."""
        self._write(BYTE[Code.LIBRARY] + encode_string(code))

    def database(self, number: int, keys: int, expiring: int) -> None:
        """Begin a database. The entries that follow belong to it."""
        self._write(BYTE[Code.DATABASE] + encode_length(number))
        self._write(BYTE[Code.SIZES] + encode_length(keys) + encode_length(expiring))

    def entry(self, key: bytes, expire_at: int, value: Iterable[bytes]) -> None:
        """Write a key.

        Args:
            key: Its name.
            expire_at: Unix ms; 0: none.
            value: The value in parts, as DUMP has it. The first part is the byte of the form, and perhaps
                more.
        """
        is_first = True
        for part in value:
            if is_first:
                expires = BYTE[Code.EXPIRETIME_MS] + expire_at.to_bytes(8, "little") if expire_at else b""
                self._write(b"%b%b%b%b" % (expires, BYTE[part[0]], encode_string(key), part[1:]))
                is_first = False
            else:
                self._write(part)

    def end(self) -> None:
        """Write the end of the file."""
        self._write(BYTE[Code.END])
        self._flush()
        self._file.write(self._crc.to_bytes(8, "little"))

    def _write(self, data: bytes) -> None:
        self._parts.append(data)
        self._size += len(data)
        if self._size >= _BUFFER_BYTES:
            self._flush()

    def _flush(self) -> None:
        data = b"".join(self._parts)
        self._parts, self._size = [], 0
        self._crc = crc64(data, self._crc)
        self._file.write(data)
