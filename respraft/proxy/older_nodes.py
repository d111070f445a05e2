"""Nodes of 0.6.0 cannot hold writes (`order.py`). So the proxy holds all bytes, except for a few commands."""

from typing import Final

from respraft.resp.requests import RequestLimits, RequestParser

HARMLESS_BYTES_MAX: Final = 4096

_HARMLESS: Final = frozenset(b"PING AUTH HELLO CLIENT SELECT INFO COMMAND SCRIPT|KILL FUNCTION|KILL".split())
_LIMITS: Final = RequestLimits(
    arguments_max=HARMLESS_BYTES_MAX,
    bulk_bytes_max=HARMLESS_BYTES_MAX,
    inline_bytes_max=HARMLESS_BYTES_MAX,
    header_bytes_max=HARMLESS_BYTES_MAX,
)


def is_harmless(data: bytes) -> bool:
    """Tell whether these are whole commands that may pass a hold: a login, a health check or SCRIPT KILL."""
    parser = RequestParser(_LIMITS)
    names = [{args[0].upper(), b"|".join(args[:2]).upper()} for args in parser.feed(data)]
    return not (parser.pending_bytes or parser.error) and all(each & _HARMLESS for each in names)
