"""Doubles as Redis 7.4 spells them: in replies, in listpacks and as arguments of `redis.call`.

Redis uses Grisu2 (Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers", 2010). It
scales the number and the midpoints to its two neighbours by a power of ten, in 64 bits, and takes the
shortest decimal that is surely between the midpoints. For about one double in a thousand, that is not the
text of Python's `repr`: 1e23 is 99999999999999990000000. `repr` is several times as fast, so its digits are
taken where the rounding errors of Grisu2 are too small to give others.
"""

import math
from fractions import Fraction
from typing import Final

_INTEGER_MAX: Final = float(1 << 62)
"""A whole number up to this one has all its digits."""
_SIGNIFICAND: Final = float(1 << 64)
_MANTISSA: Final = float(1 << 53)
_HALF: Final = 1 << 63
_NORMAL_EXPONENT_MIN: Final = -1021  # As `math.frexp` counts.
_PLACES: Final = 19
"""Decimal places that tell any two scaled numbers apart."""
_TENS: Final = tuple([10**count for count in range(32)])
_FIVES: Final[tuple[int, ...]] = tuple([5**count for count in range(32)])
_PLAIN_MIN: Final = 0.001
"""From here on, neither Redis nor `repr` writes a small fraction with an exponent."""
_EXACT_PLACES: Final = 3
_MARGIN: Final = 128

_scales: Final[dict[int, tuple[int, int, int]]] = {}


def format_double(number: float) -> bytes:
    """Return the text of a double, which C's strtod reads back as the same double."""
    size = abs(number)
    if 0 < size <= _INTEGER_MAX:
        whole = int(number)
        if whole == number:
            return b"%d" % whole
    elif not 0 < size < math.inf:
        return b"%g" % number  # 0, -0, inf, -inf or nan.
    text = _fraction(size) if _PLAIN_MIN <= size <= _INTEGER_MAX else _positive(size)
    return (text if number > 0 else "-" + text).encode()


def _fraction(number: float) -> str:
    """Do what `_positive` does, for a number that is not whole."""
    text = repr(number)
    point = text.find(".")
    places = len(text) - point - 1
    if not _is_beyond_doubt(number, places):
        return _positive(number)
    if places < 7 or point < 5:
        return text
    return f"{text[0]}.{text[1:point]}{text[point + 1 :]}e+{point - 1}"


def _is_beyond_doubt(number: float, places: int) -> bool:
    """Tell whether Grisu2 surely finds the decimal of `repr`, which has so many places.

    Both take the nearest of the shortest decimals between the midpoints. Grisu2 misplaces the number and the
    midpoints by at most 1/512 of the spacing of doubles. That matters only if the decimal is almost at a
    midpoint, or almost as far from the number as the next decimal is. It must be 1/256 away from both.
    """
    if places <= _EXACT_PLACES and number < 1e12:
        return True  # It is a multiple of 1/125 of the spacing, so 1/250 away from a midpoint at least.
    fraction, exponent = math.frexp(number)
    # The spacings of doubles and of such decimals, in a unit in which both are whole.
    doubles, decimals = _FIVES[places], 1 << (53 - exponent - places)
    rest = int(fraction * _MANTISSA) * doubles & (decimals - 1)
    distance = min(rest, decimals - rest)
    return 2 * distance + doubles // _MARGIN < min(doubles, decimals)


def _positive(number: float) -> str:
    significand, power = _grisu2(number)
    padded = str(significand)
    digits = padded.rstrip("0")
    point = len(padded) + power  # The decimal point is behind this many digits.
    places = len(digits) - point
    if -7 <= places <= 0:
        return digits + "0" * -places
    if places > 0 and (places < 7 or -3 < point < 5):
        return digits[:point] + "." + digits[point:] if point > 0 else "0." + "0" * -point + digits
    mantissa = digits[0] + "." + digits[1:] if len(digits) > 1 else digits
    return mantissa + ("e+" if point > 0 else "e") + str(point - 1)


def _grisu2(number: float) -> tuple[int, int]:
    """Return an integer and the power of ten by which it is to be multiplied."""
    fraction, exponent = math.frexp(number)
    factor, fraction_bits, power = _scales.get(exponent) or _scale(exponent)
    # The distances to the midpoints. Of 64 bits, a double has 53, and a denormal one has fewer.
    above = 1 << 10 if exponent >= _NORMAL_EXPONENT_MIN else 1 << (10 + _NORMAL_EXPONENT_MIN - exponent)
    below = above >> 1 if fraction == 0.5 and exponent >= _NORMAL_EXPONENT_MIN else above
    product = int(fraction * _SIGNIFICAND) * factor + _HALF
    # Each product may be wrong by one, so the interval shrinks by that.
    high = ((product + above * factor) >> 64) - 1
    low = ((product - below * factor) >> 64) + 1
    width = (high - low) * _TENS[_PLACES]
    # At least one multiple of `unit` lies in the interval, and at most one of ten times as much.
    zeros = len(str(width >> fraction_bits)) - 1
    unit = _TENS[zeros] << fraction_bits
    power += zeros - _PLACES
    significand, rest = divmod(high * _TENS[_PLACES], unit)
    last = significand % 10
    beyond = rest + last * unit
    if beyond < width or (beyond == width and low % (1 << fraction_bits) == 0):
        return significand - last, power
    distance = (high - (product >> 64)) * _TENS[_PLACES] - rest
    steps_to_nearest = (2 * distance + unit - 1) // (2 * unit)
    return significand - max(0, min(steps_to_nearest, (width - rest) // unit)), power


def _scale(exponent: int) -> tuple[int, int, int]:
    """Choose the power of ten that leaves a number with this binary exponent 32 to 60 bits of fraction.

    Return its first 64 bits, the bits of the fraction, and the decimal exponent that undoes it. Redis has
    every eighth power, and tries first the one that this estimate gives.
    """
    estimate = int(-(exponent + 23) * 0.30102999566398114)
    power = estimate - (estimate + 4) % 8
    while True:
        exact = Fraction(10) ** power
        bits = exact.numerator.bit_length() - exact.denominator.bit_length() + (1 if power >= 0 else 0)
        fraction_bits = 64 - exponent - bits
        if 32 <= fraction_bits <= 60:
            _scales[exponent] = round(exact * Fraction(2) ** (64 - bits)), fraction_bits, -power
            return _scales[exponent]
        power += 8 if fraction_bits > 60 else -8
