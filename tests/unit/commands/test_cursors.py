"""From feature level 3, cursors fit a signed 32-bit integer. A scan that spans the upgrade skips nothing."""

import functools
from zlib import crc32

import pytest

from respraft.resp.replies import RESP2, encode
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.redis_server import FROZEN, REFERENCE, reference

HALF = 1 << 31

KINDS = {
    "SCAN": (lambda name: [b"SET", name, b"1"], lambda name: [b"DEL", name]),
    "HSCAN k": (lambda name: [b"HSET", b"k", name, name], lambda name: [b"HDEL", b"k", name]),
    "SSCAN k": (lambda name: [b"SADD", b"k", name], lambda name: [b"SREM", b"k", name]),
    "ZSCAN k": (lambda name: [b"ZADD", b"k", b"1", name], lambda name: [b"ZREM", b"k", name]),
}
"""For each scan, the commands that add and remove an element."""


@functools.cache
def name_at(place: int, start: bytes = b"") -> bytes:
    """Return a name with this CRC-32. It is too long for a listpack, and 40 of them for a record."""
    start = start.ljust(110, b".")
    register = place ^ 0xFFFFFFFF
    for _ in range(32):  # Run the CRC backwards.
        register = (register ^ 0xEDB88320) << 1 | 1 if register & HALF else register << 1
    name = start + (register ^ crc32(start) ^ 0xFFFFFFFF).to_bytes(4, "little")
    assert crc32(name) == place
    return name


EDGES = [1, 127, 128, 129, 255, 256, 384, 512, 640, 1 << 20, (1 << 20) + 128, HALF - 128, HALF - 1]
PLACES = sorted({0, *EDGES, HALF, *[HALF + edge for edge in EDGES], *range(77, 1 << 32, 123_456_789)})
NAMES = [*map(name_at, PLACES), name_at(HALF + 256, b"twin")]
"""Among them are elements whose places look like short cursors, and like those of other elements."""


class Scanned:
    def __init__(self, kind: str, level: int, names: list[bytes] = NAMES) -> None:
        self.kind, self.keyspace = kind, Keyspace()
        self.keyspace.machine.use_level(level)
        self.keyspace.apply_all(list(map(KINDS[kind][0], names)))

    def page(self, cursor: int, count: int = 1) -> tuple[int, list[bytes]]:
        following, found = self.keyspace(f"{self.kind} {cursor} COUNT {count}")
        return int(following), found[::2] if self.kind[0] in "HZ" else found

    def pages(self, cursor: int = 0, count: int = 1) -> list[tuple[int, list[bytes]]]:
        pages = [self.page(cursor, count)]
        while pages[-1][0]:
            assert len(pages) < 1000, "the scan does not end"
            pages.append(self.page(pages[-1][0], count))
        return pages


def elements_of(pages: list[tuple[int, list[bytes]]]) -> list[bytes]:
    return sorted(name for _, found in pages for name in found)


@pytest.mark.parametrize("count", [1, 3, 10])
@pytest.mark.parametrize("kind", KINDS)
def test_short_cursors_return_each_element_once(kind, count):
    pages = Scanned(kind, 3).pages(count=count)
    assert len(pages) > 3
    assert max(cursor for cursor, _ in pages) < HALF
    assert elements_of(pages) == sorted(NAMES)


@pytest.mark.parametrize("kind", KINDS)
def test_below_level_3_a_cursor_is_the_place_of_the_next_element(kind):
    assert [cursor for cursor, _ in Scanned(kind, 2).pages()] == [*PLACES[1:], 0]


@pytest.mark.parametrize(("first", "second"), [(2, 3), (3, 2)])
@pytest.mark.parametrize("kind", KINDS)
def test_a_scan_goes_on_at_the_other_level_from_each_of_its_cursors(kind, first, second):
    scanned = Scanned(kind, 2)
    scanned.keyspace.machine.use_level(first)
    pages = scanned.pages()
    scanned.keyspace.machine.use_level(second)
    for done, (cursor, _) in enumerate(pages[:-1], 1):
        found = elements_of(pages[:done] + scanned.pages(cursor, 100))
        assert (found if second == 3 else sorted(set(found))) == sorted(NAMES), cursor


@pytest.mark.parametrize("cursor", [1, 129, 256, 1 << 20, HALF - 1, HALF + 128])
def test_an_old_cursor_holds_although_its_key_is_deleted(cursor):
    scanned = Scanned("SCAN", 3, [name for name in NAMES if crc32(name) != cursor])
    assert elements_of(scanned.pages(cursor, 20)) == sorted(name for name in NAMES if crc32(name) > cursor)


@pytest.mark.parametrize("kind", KINDS)
def test_a_scan_ends_and_is_complete_while_elements_appear_at_its_cursors_and_others_go(kind):
    scanned, (add, remove) = Scanned(kind, 3), KINDS[kind]
    cursor, seen = scanned.page(0)
    for _ in range(1000):
        scanned.keyspace.apply_all([add(name_at(cursor, b"new")), *map(remove, seen[-1:])])
        cursor, found = scanned.page(cursor, 3)
        seen += found
        if not cursor:
            break
    assert cursor == 0
    assert set(seen) >= set(NAMES)


def test_a_page_has_at_most_a_bucket_more_than_its_count():
    """Keys lie so close in a database of 200 million."""
    names = [name_at(HALF + 21 * number) for number in range(500)]
    pages = Scanned("SCAN", 3, names).pages(count=10)
    assert elements_of(pages) == sorted(names)
    assert max(len(found) for _, found in pages) <= 10 + 256 // 21


@pytest.mark.parametrize(
    ("program", "level"),
    [
        pytest.param(each, level, marks=pytest.mark.requires_tool(each))
        for each, level in ((FROZEN, 2), (REFERENCE, 3))
    ],
)
def test_the_same_cursors_are_invalid_as_in_redis(program, level):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    cursors = [
        "",
        "-",
        "+",
        " ",
        "-1",
        "-0",
        "-01",
        "+1",
        " 1",
        "\t-1",
        "1 ",
        "1\x00x",
        "\x00",
        "x",
        "-9223372036854775808",
        "-9223372036854775809",
    ]
    with reference(program) as redis:
        for cursor in [*cursors, str((1 << 64) - 1), str(1 << 64)]:
            for args in ([b"SCAN", cursor.encode()], [b"HSCAN", b"k", cursor.encode()]):
                assert encode(keyspace.run(args), RESP2) == redis.run(args), args
