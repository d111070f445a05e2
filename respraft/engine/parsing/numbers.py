"""Numbers as Redis reads, adds and prints them.

Integers have 64 bits and a sign. Each integer has one spelling: no plus, no leading zero, no space.

Floats are C's `long double` on x86, with 64 bits of mantissa. Python has no such type, and its own floats
would give other digits than Redis (`0.1` + `0.2`). So a long double is an exact `Fraction` here, which is
rounded to 64 bits after each step. The result is the same on every host.

The functions check the length of a client's text before they work on it.
"""

import math
import re
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Final

from respraft.keyspace.types.intset import integer_of
from respraft.resp.errors import ReplyError, not_a_float, not_an_integer

INT64_MIN: Final = -(1 << 63)
INT64_MAX: Final = (1 << 63) - 1
LONG_DOUBLE_MAX: Final = Fraction(pow(2, 16384) - pow(2, 16320))  # mypyc cannot write such a constant.

LongDouble = Fraction | None
"""None stands for infinity. A command that meets it fails."""

_INT32_MIN: Final = -(1 << 31)
_INT32_MAX: Final = (1 << 31) - 1
_FLOAT_LENGTH_MAX: Final = 5 * 1024 - 1  # Redis's own buffer.
_WHOLE_DIGITS_MAX: Final = 300  # So many digits do not overflow a double.
_MANTISSA_BITS: Final = 64
_EXPONENT_MIN: Final = -16445  # Of the last mantissa bit of the smallest denormal number.
_OVERFLOW: Final = pow(2, 16384)
_DECIMAL_EXPONENT_MAX: Final = 5000  # Beyond the range of a long double. Checked before a power is computed.
_FRACTION_DIGITS: Final = 17  # Redis prints "%.17Lf".
_UNDERSCORE: Final = ord("_")  # `in` finds a number in bytes several times as fast as other bytes.

_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
_DECIMAL: Final = re.compile(rb"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0x(?=\.?[0-9a-f])([0-9a-f]*)\.?([0-9a-f]*)(?:p([+-]?[0-9]{1,9}))?", re.IGNORECASE
)


def parse_int64(text: bytes) -> int:
    """Return the integer that `text` spells.

    Raises:
        ReplyError: It is no integer, has more than 64 bits, or has another spelling than Redis's.
    """
    number = integer_of(text)
    if number is None:
        raise not_an_integer()
    return number


def parse_int64_within(text: bytes, low: int, high: int) -> int:
    """Return the integer that `text` spells when it lies in [low, high].

    Raises:
        ReplyError: It is no integer, or outside the range.
    """
    value = parse_int64(text)
    if not low <= value <= high:
        raise ReplyError("ERR", f"value is out of range, value must between {low} and {high}")
    return value


def parse_int32(text: bytes) -> int:
    """Return the integer that `text` spells, for instance the number of a database.

    Raises:
        ReplyError: It is no integer, or has more than 32 bits.
    """
    return parse_int64_within(text, _INT32_MIN, _INT32_MAX)


def parse_long_double(text: bytes) -> LongDouble:
    """Return the long double nearest to what `text` spells, as C's strtold would; None for an infinity.

    Raises:
        ReplyError: It is no number, it overflows, or it is not 0 but rounds to 0.
    """
    if len(text) > _FLOAT_LENGTH_MAX:
        raise not_a_float()
    if _DECIMAL.fullmatch(text):
        exact = _exact_decimal(text)
    elif match := _HEXADECIMAL.fullmatch(text):
        exact = _exact_hexadecimal(*match.groups())
    elif _INFINITY.fullmatch(text):
        return None
    else:
        raise not_a_float()
    value = _round(exact)
    if value is None or (exact and not value):
        raise not_a_float()
    return value


def parse_double(text: bytes) -> float:
    """Return the double nearest to what `text` spells, as C's strtod would. Infinities are numbers.

    Raises:
        ReplyError: It spells no number, or one that overflows, or one that is not 0 but rounds to 0.
    """
    if len(text) <= _WHOLE_DIGITS_MAX and text.isdigit():
        return float(text)
    try:
        value = float(text)
    except ValueError:
        return _parse_hexadecimal_double(text)
    if value - value != 0 or not value or _UNDERSCORE in text or text != text.strip():
        # float() takes more spellings than C does ("1_0", " 1"), and says nothing of overflow.
        known = _DECIMAL.fullmatch(text)
        digits = text.lower().partition(b"e")[0]
        if (known is None and not _INFINITY.fullmatch(text)) or (
            known and (math.isinf(value) or digits.strip(b"+-.0"))
        ):
            raise not_a_float()
    return value


def parse_limit(text: bytes) -> float:
    """Return a limit of a range of scores. Here Redis takes more spellings than elsewhere.

    An empty text is 0, there may be spaces in front, the text ends at a NUL, and what overflows is infinite.
    """
    if text.isdigit():
        return float(text)
    text = text.partition(b"\0")[0]
    if not text:
        return 0.0
    text = text.lstrip(b" \t\n\v\f\r")
    if _DECIMAL.fullmatch(text):
        return float(text)
    return parse_double(text)


def _parse_hexadecimal_double(text: bytes) -> float:
    if not _HEXADECIMAL.fullmatch(text):
        raise not_a_float()
    try:
        return float.fromhex(text.decode("ascii"))
    except OverflowError:
        raise not_a_float() from None


def add_long_doubles(left: LongDouble, right: LongDouble) -> LongDouble:
    """Return the rounded sum; None if it is infinite or no number."""
    if left is None or right is None:
        return None
    return _round(left + right)


def format_long_double(value: Fraction) -> bytes:
    """Write a long double as INCRBYFLOAT does: 17 decimals, without zeros at the end."""
    # Fraction rounds half to even, as printf does.
    scaled = round(abs(value) * 10**_FRACTION_DIGITS)
    whole, fraction = divmod(scaled, 10**_FRACTION_DIGITS)
    # Decimal prints integers of any length. str() and %d refuse more than 4300 digits.
    text = f"{Decimal(whole)}.{fraction:0{_FRACTION_DIGITS}d}".rstrip("0").rstrip(".")
    if value < 0 and scaled:
        text = "-" + text
    return text.encode()


def _exact_decimal(text: bytes) -> Fraction:
    try:
        value = Decimal(text.decode("ascii"))
    except InvalidOperation:  # The exponent is too large for Decimal.
        raise not_a_float() from None
    if value.is_zero():
        return Fraction(0)
    if abs(value.adjusted()) > _DECIMAL_EXPONENT_MAX:
        raise not_a_float()
    return Fraction(value)


def _exact_hexadecimal(sign: bytes, whole: bytes, fraction: bytes, exponent: bytes | None) -> Fraction:
    mantissa = int(whole + fraction, 16)
    power = int(exponent or b"0") - 4 * len(fraction)
    if mantissa and abs(power + mantissa.bit_length()) > 1 - _EXPONENT_MIN:
        raise not_a_float()
    value = Fraction(mantissa) * Fraction(2) ** power if mantissa else Fraction(0)
    return -value if sign == b"-" else value


def _round(value: Fraction) -> LongDouble:
    """Return the nearest number with 64 bits of mantissa, ties to even; None when it overflows."""
    if not value:
        return value
    numerator, denominator = abs(value.numerator), value.denominator
    exponent = numerator.bit_length() - denominator.bit_length() - _MANTISSA_BITS
    # The bit lengths give an exponent that may be too small by 1. Then one bit too many would stay.
    if abs(value) >= Fraction(2) ** (exponent + _MANTISSA_BITS):
        exponent += 1
    unit = Fraction(2) ** max(exponent, _EXPONENT_MIN)
    rounded = round(value / unit) * unit
    return None if abs(rounded) >= _OVERFLOW else rounded
