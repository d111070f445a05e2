"""The other immutable values that msgspec takes, as lists of plain values, and back.

Unlike msgspec's own encoding, this keeps the type and the time zone.
"""

from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

_MICROSECOND: Final = timedelta(microseconds=1)


def _moment(value: datetime | time) -> list[Any]:
    return [value.replace(tzinfo=None).isoformat(), value.fold, _zone(value.tzinfo)]


def _zone(zone: tzinfo | None) -> Any:
    if type(zone) is timezone:
        offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
        return [offset // _MICROSECOND, *name]
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone.key
    if zone is not None:
        raise TypeError(f"a time zone of the class {type(zone).__name__} cannot be stored: use zoneinfo")
    return None


def _new_moment(kind: Any) -> Callable[[str, int, Any], Any]:
    def new(text: str, fold: int, zone: Any) -> Any:
        if zone is not None:
            zone = ZoneInfo(zone) if isinstance(zone, str) else timezone(zone[0] * _MICROSECOND, *zone[1:])
        return kind.fromisoformat(text).replace(fold=fold, tzinfo=zone)

    return new


_TABLE: Final[tuple[tuple[type, Callable[[Any], list[Any]], Callable[..., Any]], ...]] = (
    (datetime, _moment, _new_moment(datetime)),
    (time, _moment, _new_moment(time)),
    (date, lambda value: [value.toordinal()], date.fromordinal),
    (timedelta, lambda value: [value.days, value.seconds, value.microseconds], timedelta),
    (Decimal, lambda value: [str(value)], Decimal),
    (UUID, lambda value: [value.bytes], lambda data: UUID(bytes=data)),
    (msgspec.UnsetType, lambda _value: [], lambda: msgspec.UNSET),
    (msgspec.Raw, lambda value: [bytes(value)], msgspec.Raw),
    (msgspec.msgpack.Ext, lambda value: [value.code, bytes(value.data)], msgspec.msgpack.Ext),
    (memoryview, lambda value: [bytes(value)], memoryview),
)
"""Snapshots name a class by its position."""

POSITIONS: Final = {kind: position for position, (kind, _, _) in enumerate(_TABLE)}


def taken_apart(value: object) -> list[Any]:
    """Return the arguments of `put_together` for a value whose class is in `POSITIONS`."""
    position = POSITIONS[type(value)]
    return [position, *_TABLE[position][1](value)]


def put_together(position: int, *parts: Any) -> Any:
    return _TABLE[position][2](*parts)
