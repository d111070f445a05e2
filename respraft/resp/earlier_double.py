"""Doubles in the replies of the feature levels at which respraft is Redis 7.0."""

from typing import Any


class EarlierDouble(float):
    """A double that is sent with 17 digits: 0.1 as 0.10000000000000001."""

    __slots__ = ()

    @property
    def digits(self) -> bytes:
        return b"%.17g" % self


def with_earlier_doubles(reply: Any) -> Any:
    """Return a reply in which each float is an `EarlierDouble`."""
    kind = type(reply)
    if kind is bytes or kind is int:
        return reply
    if kind is float:
        return EarlierDouble(reply)
    if kind is list or kind is tuple:
        return kind([each if type(each) is bytes else with_earlier_doubles(each) for each in reply])
    if kind is dict:
        return dict(map(with_earlier_doubles, reply.items()))
    if hasattr(reply, "items"):  # `Pairs` and the like.
        return kind(with_earlier_doubles(list(reply.items)))
    return reply
