"""Random commands on streams and their consumer groups, right and wrong.

No id comes from the clock, none ends with the highest sequence (then Redis's error text for the next id is
a matter of chance), and idle times are either 0 or far from each other, so that no reply depends on
when a command runs.
"""

from random import Random
from typing import Any, Final

from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

from tests.unit.commands.lines.words import INTEGER, Words, joined, line, one_of, options

_VARIABLE: Final = (b"idle", b"inactive", b"radix-tree-nodes")
"""Parts of XINFO of which only -1 is compared. The nodes are those of a tree that only Redis has."""

SINCE_2001_MS: Final = 1_000_000_000_000
"""A larger number in a reply is a moment, in Unix ms."""

# Most commands meet the same stream, group and ids. Otherwise most replies would be errors.
_KEY: Final = one_of(b"a a a a a a a a b c")
_GROUP: Final = one_of(b"g g g g g g g h")
_CONSUMER: Final = one_of(b"me you you other")
_IDLE: Final = one_of(b"0 0 0 0 0 -1 5000000 x")
_COUNT: Final = one_of(b"0 1 2 3 10 10 -1 x")

_GOOD_ID: Final = one_of(b"1-1 1-2 2-0 2-1 3-1 4-4 5-0 6-1")
_ODD_ID: Final = one_of(
    b"0 1 2 4 0-0 1- -1 - + $ > 01-1 +1 1--1 x 5-x 1-1-1 1-* "
    b"18446744073709551615-18446744073709551615 18446744073709551615 18446744073709551616-0"
)
_ID: Final = st.one_of(_GOOD_ID, _GOOD_ID, _GOOD_ID, _GOOD_ID, _GOOD_ID, _GOOD_ID, _GOOD_ID, _ODD_ID)
_NEW_ID: Final = st.one_of(one_of(b"0-* 1-* 2-* 3-* 3-* 4-* 4-* 5-* 5-* 6-* 6-* 6-*"), _ID)
_BOUND: Final = st.one_of(one_of(b"- + - + (1-1 (4-4 0 9"), _ID, _ID.map(lambda entry_id: b"(" + entry_id))

_PAIRS: Final = st.lists(
    st.tuples(one_of(b"a b c"), st.one_of(INTEGER, st.just(b"x" * 70), st.binary(max_size=3))).map(list),
    min_size=1,
    max_size=3,
).map(lambda pairs: [word for pair in pairs for word in pair])
_TRIMMING: Final = options(
    line(b"MAXLEN", one_of(b"0 1 2 3 5 -1 x")),
    line(b"MAXLEN", one_of(b"~ = maxlen"), one_of(b"0 1 2 3 5 -1 x")),
    line(b"MINID", _ID),
    line(b"MINID", one_of(b"~ ="), _ID),
    line(b"MINID", b"~", _ID, b"LIMIT", one_of(b"0 1 5 -1 x")),
    line(b"LIMIT", one_of(b"0 1 5 -1 x")),
    most=1,
)
_KEY_AND_ID: Final = st.lists(st.tuples(_KEY, one_of(b"> > 0 0 0 1-1 $ + x")), min_size=1, max_size=3).map(
    lambda pairs: [key for key, _ in pairs] + [entry_id for _, entry_id in pairs]
)
_IDS: Final = st.lists(_ID, min_size=1, max_size=4)
_CLAIM_OPTIONS: Final = options(
    line(b"FORCE"),
    line(b"FORCE"),
    line(b"JUSTID"),
    line(b"IDLE", one_of(b"0 10000000 x -1")),
    line(b"TIME", one_of(b"1 5 9223372036854775807 x")),
    line(b"RETRYCOUNT", one_of(b"0 3 -1 x")),
    line(b"LASTID", _ID),
)
_ADD: Final[Words] = joined(line(b"XADD", _KEY, _NEW_ID), _PAIRS)
_READ_GROUP: Final[Words] = line(
    b"XREADGROUP", b"GROUP", _GROUP, _CONSUMER, b"STREAMS", _KEY, one_of(b"> > 0 1-1")
)

_ENTRIES: Final[Words] = st.one_of(
    _ADD,
    _ADD,
    _ADD,
    joined(line(b"XADD", _KEY), options(line(b"NOMKSTREAM")), _TRIMMING, line(_NEW_ID), _PAIRS),
    joined(line(b"XTRIM", _KEY), _TRIMMING),
    joined(line(b"XDEL", _KEY), _IDS),
    line(b"XLEN", _KEY),
    line(one_of(b"XRANGE XREVRANGE"), _KEY, _BOUND, _BOUND),
    line(one_of(b"XRANGE XREVRANGE"), _KEY, _BOUND, _BOUND, one_of(b"COUNT count x"), _COUNT),
    joined(
        line(b"XREAD"),
        options(*[line(b"COUNT", _COUNT)] * 5, line(b"NOACK"), line(b"GROUP", b"g", b"me"), most=1),
        line(b"STREAMS"),
        _KEY_AND_ID,
    ),
    joined(
        line(b"XSETID", _KEY, one_of(b"6-1 6-1 7-0 1-1 x")),
        options(
            line(b"ENTRIESADDED", one_of(b"0 1 2 5 10 -1 x 4611686018427387904")),
            line(b"MAXDELETEDID", _ID),
            line(b"x"),
            most=2,
        ),
    ),
)
_GROUPS: Final[Words] = st.one_of(
    line(b"XGROUP", b"CREATE", _KEY, _GROUP, one_of(b"0 $ 1-1"), b"MKSTREAM"),
    joined(
        line(b"XGROUP", one_of(b"CREATE create SETID"), _KEY, _GROUP, _ID),
        options(line(b"MKSTREAM"), line(b"ENTRIESREAD", one_of(b"0 -1 -2 x")), most=2),
    ),
    line(b"XGROUP", b"SETID", _KEY, _GROUP, one_of(b"0 0 0 1-1 $ 2-1 +")),
    line(b"XGROUP", b"DESTROY", _KEY, one_of(b"g h h h")),
    line(b"XGROUP", one_of(b"CREATECONSUMER DELCONSUMER"), _KEY, _GROUP, _CONSUMER),
    _READ_GROUP,
    _READ_GROUP,
    joined(
        line(b"XREADGROUP", b"GROUP", _GROUP, _CONSUMER),
        options(line(b"COUNT", _COUNT), line(b"NOACK"), most=2),
        line(b"STREAMS"),
        _KEY_AND_ID,
    ),
    joined(line(b"XACK", _KEY, _GROUP), _IDS),
    line(b"XPENDING", _KEY, _GROUP),
    line(b"XPENDING", _KEY, _GROUP, _BOUND, _BOUND, _COUNT),
    line(b"XPENDING", _KEY, _GROUP, _BOUND, _BOUND, _COUNT, _CONSUMER),
    line(b"XPENDING", _KEY, _GROUP, b"IDLE", _IDLE, _BOUND, _BOUND, _COUNT),
    joined(line(b"XCLAIM", _KEY, _GROUP, _CONSUMER, _IDLE), _IDS, _CLAIM_OPTIONS),
    joined(
        line(b"XAUTOCLAIM", _KEY, _GROUP, _CONSUMER, _IDLE, _BOUND),
        options(line(b"COUNT", one_of(b"1 2 3 0 x")), line(b"JUSTID"), line(b"x"), most=2),
    ),
    line(b"XINFO", one_of(b"STREAM GROUPS x"), _KEY),
    line(b"XINFO", b"GROUPS", b"a"),
    line(b"XINFO", b"CONSUMERS", _KEY, _GROUP),
)

STREAMS: Final[SearchStrategy[list[bytes]]] = st.one_of(_ENTRIES, _GROUPS)


def large_stream(seed: int, commands: int) -> list[list[bytes]]:
    """Return commands that fill a stream with entries of very different sizes, and delete and trim some."""
    random = Random(seed)
    lengths = [1, 1, 5, 62, 63, 64, 126, 127, 200, 1000, 4090, 4096, 20000][: random.choice((4, 9, 13))]
    ids = [b"1-1"]
    made: list[list[bytes]] = []
    for number in range(1, commands + 1):
        choice = random.random()
        if choice < 0.90:
            ids.append(b"%d-%d" % (number * 100, random.choice((0, 5, 200, 1 << 63))))
            integer = b"%d" % (random.randrange(-3, 3) * 10 ** random.randrange(18) + random.randrange(2))
            value = random.choice((integer, b"x" * random.choice(lengths)))
            name = random.choice((b"a", b"a", b"a", b"b", b"12345"))
            made.append([b"XADD", b"a", ids[-1], *[name, value] * random.choice((1, 1, 1, 1, 2))])
        elif choice < 0.95:
            made.append([b"XDEL", b"a", *random.sample(ids[-9:], 1)])
        elif choice < 0.96:
            made.append([b"XTRIM", b"a", b"MAXLEN", b"%d" % random.randrange(commands // 2)])
        elif choice < 0.98:
            made.append([b"XTRIM", b"a", b"MAXLEN", b"~", b"%d" % random.randrange(commands // 2)])
        else:
            made.append([b"XTRIM", b"a", b"MINID", b"~", b"%d" % random.randrange(number * 60)])
        if number % 50 == 0:
            made.append([b"XINFO", b"STREAM", b"a"])
    return [*made, [b"XRANGE", b"a", b"-", b"+"]]


def without_times(args: list[bytes], reply: Any) -> Any:
    """Return a reply of XINFO or XPENDING without what depends on the clock, and without the number of
    nodes in Redis's own tree."""
    if args[0].upper() == b"XPENDING":
        return [[*entry[:2], "idle", entry[3]] if len(args) > 3 else entry for entry in reply]
    return _masked(reply)


def _masked(reply: Any) -> Any:
    if isinstance(reply, int) and reply > SINCE_2001_MS:
        return "moment"
    if isinstance(reply, dict):  # RESP3
        return {name: value == -1 if name in _VARIABLE else _masked(value) for name, value in reply.items()}
    if not isinstance(reply, list):
        return reply
    masked = list(map(_masked, reply))
    for name in _VARIABLE:
        if name in masked[::2]:
            at = 2 * masked[::2].index(name) + 1
            masked[at] = masked[at] == -1
    return masked
