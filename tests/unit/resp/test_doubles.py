"""Doubles are spelled as Redis 7.4 spells them."""

import math
import random
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.resp.doubles import format_double
from tests.unit.commands.redis_server import REFERENCE, reference


def doubles(count):
    """Return doubles of all sizes, short decimals, and those at which the spacing or the notation changes."""
    rng = random.Random(0)
    numbers = [2.0**exponent for exponent in range(-1074, 1024)]
    numbers += [float(f"{digits}e{power}") for power in range(-30, 40) for digits in (1, 15, 123456789)]
    numbers += [math.nextafter(number, side) for number in numbers[::7] for side in (0, math.inf)]
    for _ in range(count):
        numbers.append(struct.unpack("<d", rng.randbytes(8))[0])
        numbers.append(float(f"{rng.randrange(10 ** rng.randint(1, 17))}e{rng.randint(-25, 25)}"))
        numbers.append(round(rng.random() * 10 ** rng.randint(-3, 15), rng.randint(1, 19)))
        numbers.append(math.ldexp(-rng.getrandbits(rng.randint(1, 53)), rng.randint(-70, 70)))
    return [number for number in numbers if number and not math.isnan(number)]


def differences(redis, numbers):
    members = [b"%d" % place for place in range(len(numbers))]
    pairs = [word for place, number in enumerate(numbers) for word in (number.hex().encode(), members[place])]
    redis.run([b"ZADD", b"z", *pairs])
    texts = redis.run([b"ZMSCORE", b"z", *members]).split()[2::2]
    return [(each, text) for each, text in zip(numbers, texts, strict=True) if format_double(each) != text]


@pytest.mark.requires_tool(REFERENCE)
def test_doubles_have_the_digits_of_redis():
    with reference(REFERENCE) as redis:
        assert differences(redis, doubles(3000)) == []


@pytest.mark.parametrize(
    ("number", "text"),
    [
        (0.1, b"0.1"),
        (1e17, b"100000000000000000"),
        (1e23, b"99999999999999990000000"),
        (8.26593, b"8.265930000000001"),
        (79885450089325.12, b"79885450089325.13"),
        (1700000000.1234567, b"1.7000000001234567e+9"),
        (-1.5e-7, b"-1.5e-7"),
        (0.0, b"0"),
        (-0.0, b"-0"),
        (-math.inf, b"-inf"),
        (-math.nan, b"nan"),
    ],
)
def test_a_double_has_this_text(number, text):
    assert format_double(number) == text


@given(st.floats(allow_nan=False))
def test_the_text_reads_back_as_the_same_double(number):
    assert float(format_double(number)) == number
