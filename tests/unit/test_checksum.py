"""The checksum is that of zlib, which earlier releases compute."""

import random
import zlib

import pytest

from respraft.checksum import crc32


@pytest.mark.parametrize("size", [0, 1, 4095, 4096, 4097, 4111, 65_537, 300_003])
def test_the_checksum_is_that_of_zlib(size: int) -> None:
    data = random.Random(size).randbytes(size + 3)
    for form in (data[3:], bytearray(data[3:]), memoryview(data)[3:]):
        assert crc32(form) == zlib.crc32(form)
        assert crc32(form, crc32(data[:3])) == zlib.crc32(data)
