"""The payload of DUMP and RESTORE: a value, the RDB version (2 bytes) and a CRC-64 (8 bytes)."""

from typing import Final

import anycrc

from respraft.rdb.primitives import BadValue
from respraft.rdb.versions import REDIS_7_0

_FOOTER_BYTES: Final = 10
_crc: Final = anycrc.CRC(width=64, poly=0xAD93D23594C935A9, init=0, refin=True, refout=True, xorout=0)


def seal(value: bytes, version: int = REDIS_7_0) -> bytes:
    """Return a value followed by version and checksum."""
    versioned = value + version.to_bytes(2, "little")
    return versioned + _checksum(versioned)


def version_of(payload: bytes) -> int:
    """Return the version of a payload."""
    return int.from_bytes(payload[-_FOOTER_BYTES:-8], "little")


def unseal(payload: bytes, *, any_version: bool = False) -> bytes:
    """Return the value in a payload.

    Raises:
        BadValue: The checksum is wrong. Or the version is newer than Redis 7.0, without `any_version`.
    """
    versioned, checksum = payload[:-8], payload[-8:]
    if len(payload) < _FOOTER_BYTES or (version_of(payload) > REDIS_7_0 and not any_version):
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
