"""Logarithms, powers and distances on the earth, with the same bits on every host.

The C library's functions differ in their last digits, and a script can store what a search finds.
"""

import decimal
from decimal import Decimal
from math import inf, isfinite, nan, pi, sqrt
from typing import Final

LATITUDE_MAX: Final = 85.05112878
"""The limit of the Web Mercator projection, which excludes the poles."""

EARTH_RADIUS_M: Final = 6372797.560856
METRES: Final = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
"""As in Redis."""

_CONTEXT: Final = decimal.Context(prec=24, Emax=999, Emin=-999, traps=[])
_LN_2: Final = _CONTEXT.ln(2)
_RADIANS: Final = pi / 180


def log(number: float) -> float:
    """Return the natural logarithm."""
    return float(_CONTEXT.ln(_decimal(number)))


def log2(number: float) -> float:
    """Return the logarithm to the base 2."""
    return float(_CONTEXT.divide(_CONTEXT.ln(_decimal(number)), _LN_2))


def exp(number: float) -> float:
    """Return e to a power."""
    return float(_CONTEXT.exp(_decimal(number)))


def power(base: float, exponent: float) -> float:
    """Return what C's `pow` does."""
    return 1.0 if exponent == 0 or base == 1 else float(_CONTEXT.power(_decimal(base), _decimal(exponent)))


def divide(dividend: float, divisor: float) -> float:
    """Divide as IEEE 754 does, also by zero."""
    return dividend / divisor if divisor else dividend * inf if dividend else nan


def is_point(longitude: float, latitude: float) -> bool:
    """Tell whether Redis takes these coordinates."""
    return abs(longitude) <= 180 and abs(latitude) <= LATITUDE_MAX


def distance_m(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Return the distance between two pairs of longitude and latitude, by the haversine formula."""
    if not all(map(isfinite, (*one, *other))):
        return nan
    north, east = _sine((other[1] - one[1]) / 2), _sine((other[0] - one[0]) / 2)
    square = min(1.0, max(0.0, north * north + _sine(90 - one[1]) * _sine(90 - other[1]) * east * east))
    return 2 * EARTH_RADIUS_M * _angle(sqrt(square), sqrt(1 - square))


def _decimal(number: float) -> Decimal:
    return _CONTEXT.create_decimal_from_float(number)


def _sine(degrees: float) -> float:
    degrees = (degrees + 90) % 360 - 90 if abs(degrees) > 90 else degrees
    angle = (180 - degrees if degrees > 90 else degrees) * _RADIANS
    total = 1.0
    for odd in range(23, 1, -2):  # Taylor's series, from its smallest term.
        total = 1 - total * angle * angle / (odd * (odd - 1))
    return angle * total


def _angle(sine: float, cosine: float) -> float:
    """Return an angle of up to 90 degrees, in radians."""
    tangent = sine / (1 + cosine)  # Of half of it.
    for _ in range(2):
        tangent /= 1 + sqrt(1 + tangent * tangent)
    total = 0.0
    for odd in range(23, 0, -2):
        total = 1 / odd - total * tangent * tangent
    return 8 * tangent * total
