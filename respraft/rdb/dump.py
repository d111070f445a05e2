"""The payload of DUMP and RESTORE: a value, the RDB version (2 bytes) and a CRC-64 (8 bytes)."""

from typing import Final

import anycrc

from respraft.rdb.primitives import BadValue

VERSION: Final = 10
"""What Redis 7.0 writes."""

_FOOTER_BYTES: Final = 10
_crc: Final = anycrc.CRC(width=64, poly=0xAD93D23594C935A9, init=0, refin=True, refout=True, xorout=0)


def seal(value: bytes) -> bytes:
    """Return a value followed by version and checksum."""
    versioned = value + VERSION.to_bytes(2, "little")
    return versioned + _checksum(versioned)


def unseal(payload: bytes) -> bytes:
    """Return the value in a payload. Raises BadValue if the version is too new or the checksum is wrong."""
    versioned, checksum = payload[:-8], payload[-8:]
    if len(payload) < _FOOTER_BYTES or int.from_bytes(versioned[-2:], "little") > VERSION:
        raise BadValue("the version is unknown")
    # Redis writes a checksum of zero where checksums are turned off.
    if any(checksum) and _checksum(versioned) != checksum:
        raise BadValue("the checksum is wrong")
    return versioned[:-2]


def crc64(data: bytes, before: int = 0) -> int:
    """Return Redis's checksum of data, which continues data with the checksum `before`."""
    checksum: int = _crc.calc(data, before)
    return checksum


def _checksum(data: bytes) -> bytes:
    return crc64(data).to_bytes(8, "little")
