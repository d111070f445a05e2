"""Reads a time as people type it, or as they copy it from a log."""

import re
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from respraft.config import ConfigError

EXAMPLES: Final = '"2026-05-01 14:30:05", "14:30 UTC", "yesterday 9pm Europe/Berlin" or "10 minutes ago"'

_UNITS_S: Final = {
    "seconds": 1,
    "secs": 1,
    "minutes": 60,
    "mins": 60,
    "hours": 3600,
    "hrs": 3600,
    "days": 86_400,
    "weeks": 604_800,
}
_AMOUNT: Final = r"(\d+(?:\.\d+)?|an? ) ?([a-z]+?)(?![a-z]),? ?"
_CLOCK: Final = re.compile(
    r"(?<![\d:])(\d\d?)(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?|(?= ?[ap]m\b))(?: ?([ap]m)\b)?"
    r"(?: ?(?:UTC|GMT)?([+-])(\d\d?):?(\d\d)?\b(?: ?(?-i:[A-Z]{3,5})\b)?)?",
    re.IGNORECASE,
)
_DATES: Final = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y")
"""01/05/2026 is not among them, because countries read it differently."""

_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WEEKDAY: Final = re.compile(rf"\b({'|'.join(_WEEKDAYS)})([a-z]*day)?\b", re.IGNORECASE)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class Moment(NamedTuple):
    unix_ms: int
    zone: tzinfo | None
    explanation: str
    """The time in full, with the zone that was used."""


def parse_time(option: str, text: str, now: datetime | None = None) -> Moment:
    """Return the time that an option names. Without a zone, it is that of this host. Raises ConfigError."""
    now = now or datetime.now(UTC)
    try:
        words = " ".join(text.split())
        found = _counted(words.lower(), now) or _written(words, now)
        moment = _unique(found)
        utc = moment.astimezone(UTC)
        if utc < _EPOCH:
            raise ValueError("it is before 1970")
    except (ValueError, OverflowError, OSError) as error:
        raise ConfigError(f"{option} {text!r} is no time: {error}. Write it as {EXAMPLES}") from error
    explanation = f"{moment:%Y-%m-%d %H:%M:%S}.{moment.microsecond // 1000:03} {moment:%Z}"
    explanation += " (the zone of this host)" if found.tzinfo is None else ""
    explanation += f", which is {utc:%Y-%m-%d %H:%M:%S} UTC" if moment.utcoffset() else ""
    return Moment((utc - _EPOCH) // timedelta(milliseconds=1), moment.tzinfo, explanation)


def _counted(text: str, now: datetime) -> datetime | None:
    """Read Unix seconds or milliseconds, or a distance from now."""
    if found := re.fullmatch(r"@?(\d{9,10}(?:\.\d+)?)|@?(\d{13})", text):
        return _EPOCH + timedelta(seconds=float(found[1] or 0), milliseconds=int(found[2] or 0))
    if text == "now":
        return now.astimezone()
    amounts = text.removeprefix("now").removeprefix("-").removesuffix(" ago")
    if not re.fullmatch(f"(?:{_AMOUNT})+", amounts):
        return None
    for number, unit in re.findall(_AMOUNT, amounts):
        seconds = next((seconds for name, seconds in _UNITS_S.items() if name.startswith(unit)), None)
        if seconds is None:
            return None
        now -= timedelta(seconds=seconds * (1 if number[0] == "a" else float(number)))
    return now.astimezone()


def _written(text: str, now: datetime) -> datetime:
    """Read a date, a time of day and a zone, of which the first or the second is enough."""
    text = re.sub(r"(?<=\d)T(\d\d)-(\d\d)-(\d\d)Z$", r"T\1:\2:\3Z", text)  # As in the name of a backup.
    if re.match(r"\d{8}T", text):
        return datetime.fromisoformat(text)
    text = re.sub(r"(?<=\d)[Tt_](?=\d)", " ", text)
    clock = _CLOCK.search(text)
    hour, minute, second, fraction, half, sign, hours, minutes = clock.groups("") if clock else [""] * 8
    words = [w for w in _CLOCK.sub(" ", text, count=1).replace(",", " ").split() if w.lower() != "at"]
    zones = {word: zone for word in words if (zone := _zone_of(word)) is not None}
    if sign:
        zones[sign] = timezone(int(f"{sign}1") * timedelta(hours=int(hours), minutes=int(minutes or 0)))
    date = " ".join(word for word in words if word not in zones)
    if len(zones) > 1 or not (clock or date) or (half and not 1 <= int(hour) <= 12):
        raise ValueError("it is empty, or its parts do not fit together")
    zone = next(iter(zones.values()), None)
    return _day_of(date, now.astimezone(zone)).replace(
        hour=int(hour) % 12 + 12 * (half.lower() == "pm") if half else int(hour or 0),
        minute=int(minute or 0),
        second=int(second or 0),
        microsecond=int(fraction[:6].ljust(6, "0")),
        tzinfo=zone,
    )


def _day_of(text: str, today: datetime) -> datetime:
    if found := _WEEKDAY.fullmatch(text):
        return today - timedelta(days=(today.weekday() - _WEEKDAYS.index(found[1].lower())) % 7)
    text = _WEEKDAY.sub("", text).strip()
    if text.lower() in ("", "today", "yesterday"):
        return today - timedelta(days=text.lower() == "yesterday")
    for form in _DATES:
        with suppress(ValueError):
            return datetime.strptime(text, form).replace(tzinfo=today.tzinfo)
        with suppress(ValueError):  # Without a year, as in syslog.
            day = datetime.strptime(f"{text} {today.year}", form).replace(tzinfo=today.tzinfo)
            return day if day <= today else day.replace(year=today.year - 1)
    raise ValueError(f"{text!r} is no date and no zone that is known here")


def _zone_of(word: str) -> tzinfo | None:
    """Of abbreviations, only those of this host count: CST and IST each name three zones."""
    if word.upper() in ("Z", "UTC", "GMT"):
        return UTC
    if word.upper() in time.tzname:
        west_s = time.timezone if word.upper() == time.tzname[0] else time.altzone
        return timezone(timedelta(seconds=-west_s), word.upper())
    with suppress(ZoneInfoNotFoundError, ValueError, OSError):
        return ZoneInfo(word) if "/" in word else None
    return None


def _unique(moment: datetime) -> datetime:
    """Give a time its zone. Refuse one that a change to or from daylight saving time repeats or skips."""
    first, second = (moment.replace(fold=fold).astimezone(UTC) for fold in (0, 1))
    if first != second:
        raise ValueError("the clocks of that zone have shown it twice or never. Add an offset such as +02:00")
    return moment if moment.tzinfo else moment.astimezone()
