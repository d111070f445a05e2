"""Geo commands: positions on the earth, stored as members of a sorted set.

The score of a member is its *cell*, a geohash: 26 bits of longitude interleaved with 26 bits of latitude,
longitude first. Nearby positions often share a prefix.

A search reads the cell of its centre and the eight neighbours, at a precision at which they cover the whole
circle or box. Each cell is one range of scores. Without ASC or DESC, results come in Redis's order of cells.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import Final, NamedTuple

from respraft.commands.sorted_sets import store, zadd
from respraft.costs import AREA_ELEMENTS
from respraft.engine.catalog.definition import DENY_OOM, FIRST, FIRST_TWO, READONLY, WRITE, Args, command
from respraft.engine.context import Context
from respraft.engine.parsing.numbers import format_long_double, parse_double, parse_int64
from respraft.keyspace.types.packed_scores import SCORE_BYTES, decode_score, encode_score
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import NULL_ARRAY, Decimal, NullArray, Reply
from respraft.search.arithmetic import EARTH_RADIUS_M, LATITUDE_MAX, METRES

STEPS: Final = 26
"""Bits of a cell for each of the two directions."""

_SIZE: Final = 1 << STEPS
_CELLS: Final = 1 << 2 * STEPS


_ALPHABET: Final = "0123456789bcdefghjkmnpqrstuvwxyz"
_HASH_LETTERS: Final = 11


STORED_DIGITS: Final = 12
"""Digits of a distance that is stored. The last digits of a sine may differ between processors, and the
state must not."""

_MERCATOR_M: Final = 20037726.37
"""Half of the earth's circumference on the map."""

_NEIGHBOURS: Final = ((0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""The cells of a search, by their distance to the east and to the north, in Redis's order."""


class Point(NamedTuple):
    """A position, in degrees."""

    longitude: float
    latitude: float


@dataclass(slots=True)
class Search:
    """The parsed arguments of a search."""

    name: str
    centre: Point | None = None
    unit: float = 1.0
    radius: float | None = None
    width: float = 0.0
    height: float = 0.0
    with_distance: bool = False
    with_cell: bool = False
    with_point: bool = False
    order: bytes = b""  # ASC or DESC
    count: int = 0  # 0: all of them.
    any: bool = False
    target: bytes | None = None
    stores_distance: bool = False

    @property
    def half_width_m(self) -> float:
        """Return how far the shape goes to the east and to the west."""
        return self.unit * (self.width / 2 if self.radius is None else self.radius)

    @property
    def half_height_m(self) -> float:
        """Return how far the shape goes to the north and to the south."""
        return self.unit * (self.height / 2 if self.radius is None else self.radius)


class Found(NamedTuple):
    """A member that lies in the shape."""

    member: bytes
    score: float
    distance: float  # In the unit of the search.


def _store_key(args: Args) -> list[bytes]:
    """Return the key after STORE or STOREDIST, if there is one."""
    keys: list[bytes] = []
    at = 5  # A key or a member in front of the options may be called "store".
    while at < len(args) - 1:
        if args[at].upper() in (b"STORE", b"STOREDIST"):
            at += 1
            keys = [args[at]]
        at += 1
    return keys


@command("GEOADD", arity=-5, flags=WRITE | DENY_OOM, keys=FIRST, work=4)
def geoadd(ctx: Context, args: Args) -> Reply:
    """Add members with their positions, or move them."""
    first = 2
    while first < len(args) and args[first].upper() in (b"NX", b"XX", b"CH"):
        first += 1
    options = {arg.upper() for arg in args[2:first]}
    if (len(args) - first) % 3 or {b"NX", b"XX"} <= options:
        raise syntax_error()
    pairs: list[bytes] = []
    for at in range(first, len(args), 3):
        pairs += (b"%d" % cell_of(parse_point(args[at], args[at + 1])), args[at + 2])
    return zadd(ctx, [b"ZADD", args[1], *args[2:first], *pairs])


@command("GEOPOS", arity=-2, flags=READONLY, keys=FIRST, work=6, work_each=3)
def geopos(ctx: Context, args: Args) -> list[list[Decimal] | NullArray]:
    """Return the longitude and latitude of members."""
    ctx.budget.spend(len(args))
    scores = ctx.open(SortedSet, args[1]).scores(args[2:])
    return [NULL_ARRAY if score is None else coordinates(score) for score in scores]


@command("GEOHASH", arity=-2, flags=READONLY, keys=FIRST, work=6, work_each=3)
def geohash(ctx: Context, args: Args) -> list[bytes | None]:
    """Return members in the notation of geohash.org."""
    ctx.budget.spend(len(args))
    scores = ctx.open(SortedSet, args[1]).scores(args[2:])
    return [None if score is None else _letters(point_of(int(score))) for score in scores]


@command("GEODIST", arity=-4, flags=READONLY, keys=FIRST, work=20)
def geodist(ctx: Context, args: Args) -> bytes | None:
    """Return the distance of two members."""
    if len(args) > 5:
        raise syntax_error()
    unit = parse_unit(args[4]) if len(args) == 5 else 1.0
    first, second = ctx.open(SortedSet, args[1]).scores(args[2:4])
    if first is None or second is None:
        return None
    return format_distance(distance_m(point_of(int(first)), point_of(int(second))) / unit)


@command("GEOSEARCH", arity=-7, flags=READONLY, keys=FIRST, work=24)
def geosearch(ctx: Context, args: Args) -> list[object]:
    """Return the members in a shape."""
    return _replies(ctx, _parse(ctx, args, args[1], 2), args[1])


@command("GEOSEARCHSTORE", arity=-8, flags=WRITE | DENY_OOM, keys=FIRST_TWO, work=24)
def geosearchstore(ctx: Context, args: Args) -> int:
    """Store the members in a shape as a sorted set."""
    return _store(ctx, _parse(ctx, args, args[2], 3, target=args[1]), args[2])


@command("GEORADIUS", arity=-6, flags=WRITE | DENY_OOM, keys=FIRST, more_keys=_store_key, work=20)
@command("GEORADIUS_RO", arity=-6, flags=READONLY, keys=FIRST, work=20)
def georadius(ctx: Context, args: Args) -> list[object] | int:
    """Return or store the members around a position."""
    ctx.open(SortedSet, args[1])  # WRONGTYPE takes precedence over a bad position.
    centre = parse_point(args[2], args[3])
    search = _parse(ctx, args, args[1], 6, centre=centre, radius_at=4)
    return _replies(ctx, search, args[1]) if search.target is None else _store(ctx, search, args[1])


@command("GEORADIUSBYMEMBER", arity=-5, flags=WRITE | DENY_OOM, keys=FIRST, more_keys=_store_key, work=24)
@command("GEORADIUSBYMEMBER_RO", arity=-5, flags=READONLY, keys=FIRST, work=24)
def georadiusbymember(ctx: Context, args: Args) -> list[object] | int:
    """Return or store the members around another member."""
    centre = _point_of_member(ctx, args[1], args[2])
    search = _parse(ctx, args, args[1], 5, centre=centre, radius_at=3)
    return _replies(ctx, search, args[1]) if search.target is None else _store(ctx, search, args[1])


def parse_point(longitude: bytes, latitude: bytes) -> Point:
    """Return a position. Raises ReplyError if it is not on the map."""
    point = Point(parse_double(longitude), parse_double(latitude))
    if abs(point.longitude) > 180 or abs(point.latitude) > LATITUDE_MAX:
        raise ReplyError("ERR", f"invalid longitude,latitude pair {point.longitude:f},{point.latitude:f}")
    return point


def parse_unit(arg: bytes) -> float:
    """Return how many metres a unit has."""
    metres = METRES.get(arg.upper())
    if metres is None:
        raise ReplyError("ERR", "unsupported unit provided. please use M, KM, FT, MI")
    return metres


def coordinates(score: float) -> list[Decimal]:
    """Return the position of a score as replies show it."""
    point = point_of(int(score))
    return [Decimal(format_long_double(Fraction(degrees))) for degrees in point]


def format_distance(distance: float) -> bytes:
    """Return a distance as replies show it."""
    return b"%.4f" % distance


def cell_of(point: Point, latitude_max: float = LATITUDE_MAX, steps: int = STEPS) -> int:
    """Return the cell of a position."""
    x = int((point.longitude + 180) / 360 * (1 << steps))
    y = int((point.latitude + latitude_max) / (2 * latitude_max) * (1 << steps))
    return _spread(x) << 1 | _spread(y)


def beside(cell: int, steps: int, east: int, north: int) -> int:
    """Return the cell that is `east` and `north` cells away. The map wraps around.

    The last meridian and parallel lie past the last cell, and stay there if the offset is 0.
    """
    (x, y), size = _gather(cell), 1 << steps
    x = (x + east) % size if east else x
    y = (y + north) % size if north else y
    return _spread(x) << 1 | _spread(y)


def area_of(cell: int, steps: int = STEPS) -> tuple[Point, Point]:
    """Return the south-western and the north-eastern corner of a cell."""
    (x, y), size = _gather(cell), 1 << steps
    low = Point(-180 + x / size * 360, -LATITUDE_MAX + y / size * 2 * LATITUDE_MAX)
    high = Point(-180 + (x + 1) / size * 360, -LATITUDE_MAX + (y + 1) / size * 2 * LATITUDE_MAX)
    return low, high


def point_of(cell: int) -> Point:
    """Return the middle of a cell. Searches call this for each member."""
    x, y = _gather(cell)
    west, east = -180 + x / _SIZE * 360, -180 + (x + 1) / _SIZE * 360
    south = -LATITUDE_MAX + y / _SIZE * 2 * LATITUDE_MAX
    north = -LATITUDE_MAX + (y + 1) / _SIZE * 2 * LATITUDE_MAX
    longitude, latitude = (west + east) / 2, (south + north) / 2
    if 0 <= cell < _CELLS:
        return Point(longitude, latitude)
    return Point(max(-180.0, min(180.0, longitude)), max(-LATITUDE_MAX, min(LATITUDE_MAX, latitude)))


def distance_m(first: Point, second: Point) -> float:
    """Return the distance of two positions in metres, on a sphere."""
    return distances_from(first)(second)


def distances_from(first: Point) -> Callable[[Point], float]:
    """Return a function that returns the distance from `first`, in metres."""
    longitude_1, latitude_1 = math.radians(first.longitude), math.radians(first.latitude)
    cosine_1 = math.cos(latitude_1)
    asin, cos, radians, sin, sqrt = math.asin, math.cos, math.radians, math.sin, math.sqrt

    def distance(second: Point) -> float:
        longitude_2, latitude_2 = second
        latitude_2 = radians(latitude_2)
        u = sin((latitude_2 - latitude_1) / 2)
        v = sin((radians(longitude_2) - longitude_1) / 2)
        return 2 * EARTH_RADIUS_M * asin(sqrt(u * u + cosine_1 * cos(latitude_2) * v * v))

    return distance


def _letters(point: Point) -> bytes:
    """Return the standard geohash of a position. Unlike a score, it has latitudes from -90 to 90."""
    cell = cell_of(point, latitude_max=90)
    shifts = [2 * STEPS - 5 * (place + 1) for place in range(_HASH_LETTERS)]
    # 52 bits are enough for 10 letters. Redis's last letter is always 0.
    return "".join(_ALPHABET[cell >> shift & 31 if shift >= 0 else 0] for shift in shifts).encode("ascii")


def _spread(number: int) -> int:
    """Put a zero bit in front of each bit."""
    return int(f"{number:b}", 4)


def _gather(cell: int) -> tuple[int, int]:
    """Return the bits of the longitude, and those of the latitude."""
    if cell < 0:  # A score that GEOADD did not write.
        return int(f"{cell >> 1:b}"[::-1][::2][::-1], 2), int(f"{cell:b}"[::-1][::2][::-1], 2)
    digits = f"{cell:052b}"
    if len(digits) % 2:
        digits = "0" + digits
    return int(digits[::2], 2), int(digits[1::2], 2)


def _replies(ctx: Context, search: Search, key: bytes) -> list[object]:
    replies: list[object] = []
    for one in _found(ctx, search, key):
        details: list[object] = [one.member]
        if search.with_distance:
            details.append(format_distance(one.distance))
        if search.with_cell:
            details.append(int(one.score))
        if search.with_point:
            details.append(coordinates(one.score))
        replies.append(details if len(details) > 1 else one.member)
    return replies


def _store(ctx: Context, search: Search, key: bytes) -> int:
    target = search.target
    assert target is not None
    found = _found(ctx, search, key)
    scores = [
        float(f"{one.distance:.{STORED_DIGITS}g}") if search.stores_distance else one.score for one in found
    ]
    entries = [encode_score(score) + one.member for score, one in zip(scores, found, strict=True)]
    event = "geosearchstore" if search.name == "GEOSEARCHSTORE" else "georadiusstore"
    return store(ctx, target, entries, event)


def _found(ctx: Context, search: Search, key: bytes) -> list[Found]:
    ctx.budget.spend(AREA_ELEMENTS)
    places = ctx.open(SortedSet, key)
    if search.centre is None or places.empty:
        return []
    limit = search.count if search.any else 0
    work_before = ctx.budget.work_used
    found: list[Found] = []
    for one in _inside(ctx, search, places):
        found.append(one)
        if len(found) == limit:
            break
    looked_at = ctx.budget.work_used - work_before
    ctx.budget.spend((looked_at if search.radius is not None else 2 * looked_at) + len(found), as_weight=True)
    if search.order:
        found.sort(key=lambda one: one.distance, reverse=search.order == b"DESC")
    return found[: search.count] if search.count else found


def _inside(ctx: Context, search: Search, places: SortedSet) -> Iterator[Found]:
    centre = search.centre
    assert centre is not None
    distance_to, reach_m = distances_from(centre), search.half_width_m
    for low, high in _ranges(search, centre):
        first = encode_score(float(low))
        for entry in places.entries(first, encode_score(float(high))):
            ctx.budget.spend(1)
            score = decode_score(entry)
            point = point_of(int(score))
            if search.radius is None and not _in_box(search, centre, point):
                continue
            distance = distance_to(point)
            if search.radius is None or distance <= reach_m:
                yield Found(entry[SCORE_BYTES:], score, distance / search.unit)


def _in_box(search: Search, centre: Point, point: Point) -> bool:
    if distance_m(point, Point(point.longitude, centre.latitude)) > search.half_height_m:
        return False
    return distance_m(point, Point(centre.longitude, point.latitude)) <= search.half_width_m


def _ranges(search: Search, centre: Point) -> Iterator[tuple[int, int]]:
    """Yield the ranges of scores that hold the shape, the end excluded."""
    west_south, east_north = _bounds(search, centre)
    steps = _steps(search, centre)
    low, high = _neighbourhood(centre, steps)
    if steps > 1 and not _covers(low, high, west_south, east_north):
        steps -= 1
    cell = cell_of(centre, steps=steps)
    corner, opposite = area_of(cell, steps)
    last = -1
    for east, north in _NEIGHBOURS:
        if steps >= 2 and (
            (north < 0 and corner.latitude < west_south.latitude)
            or (north > 0 and opposite.latitude > east_north.latitude)
            or (east < 0 and corner.longitude < west_south.longitude)
            or (east > 0 and opposite.longitude > east_north.longitude)
        ):
            continue  # The shape ends inside the middle cell.
        other = beside(cell, steps, east, north)
        if other != last:  # Large cells can wrap around to themselves.
            last = other
            shift = 2 * (STEPS - steps)
            yield other << shift, (other + 1) << shift


def _steps(search: Search, centre: Point) -> int:
    """Return how finely the map is divided for a shape, so that nine cells hold it."""
    reach = search.half_width_m
    if search.radius is None:
        reach = math.hypot(search.half_width_m, search.half_height_m)
    if reach == 0:
        return STEPS
    steps = 1
    while reach < _MERCATOR_M:
        reach *= 2
        steps += 1
    steps -= 2
    if abs(centre.latitude) > 66:
        steps -= 1 if abs(centre.latitude) <= 80 else 2
    return max(1, min(STEPS, steps))


def _bounds(search: Search, centre: Point) -> tuple[Point, Point]:
    """Return the south-western and the north-eastern corner of a rectangle around the shape."""
    up = math.degrees(search.half_height_m / EARTH_RADIUS_M)
    # A degree of longitude is shortest on the side that is nearer to a pole.
    nearer = centre.latitude - up if centre.latitude < 0 else centre.latitude + up
    aside = math.degrees(search.half_width_m / EARTH_RADIUS_M / math.cos(math.radians(nearer)))
    return (
        Point(centre.longitude - aside, centre.latitude - up),
        Point(centre.longitude + aside, centre.latitude + up),
    )


def _neighbourhood(centre: Point, steps: int) -> tuple[Point, Point]:
    """Return the corners of the nine cells around a position."""
    cell = cell_of(centre, steps=steps)
    west, south = area_of(beside(cell, steps, -1, 0), steps)[0], area_of(beside(cell, steps, 0, -1), steps)[0]
    east, north = area_of(beside(cell, steps, 1, 0), steps)[1], area_of(beside(cell, steps, 0, 1), steps)[1]
    return Point(west.longitude, south.latitude), Point(east.longitude, north.latitude)


def _covers(low: Point, high: Point, west_south: Point, east_north: Point) -> bool:
    return (
        low.longitude <= west_south.longitude
        and low.latitude <= west_south.latitude
        and high.longitude >= east_north.longitude
        and high.latitude >= east_north.latitude
    )


def _point_of_member(ctx: Context, key: bytes, member: bytes) -> Point | None:
    """Return the position of a member; None if there is no such key."""
    places = ctx.open(SortedSet, key)
    if places.empty:
        return None
    score = places.score(member)
    if score is None:
        raise ReplyError("ERR", "could not decode requested zset member")
    return point_of(int(score))


def _parse_extent(text: bytes, name: str) -> float:
    try:
        return parse_double(text)
    except ReplyError:
        raise ReplyError("ERR", f"need numeric {name}") from None


def _parse_radius(search: Search, radius: bytes, unit: bytes) -> None:
    search.radius = _parse_extent(radius, "radius")
    if search.radius < 0:
        raise ReplyError("ERR", "radius cannot be negative")
    search.unit = parse_unit(unit)


def _parse_box(search: Search, width: bytes, height: bytes, unit: bytes) -> None:
    search.width, search.height = _parse_extent(width, "width"), _parse_extent(height, "height")
    if search.width < 0 or search.height < 0:
        raise ReplyError("ERR", "height or width cannot be negative")
    search.unit = parse_unit(unit)


def _parse(
    ctx: Context,
    args: Args,
    key: bytes,
    first: int,
    *,
    centre: Point | None = None,
    radius_at: int = 0,
    target: bytes | None = None,
) -> Search:
    """Read the options of a search, from position `first` on."""
    name = args[0].upper().decode("ascii")
    shown = args[0].decode("ascii")
    search = Search(name, centre=centre, target=target)
    ctx.open(SortedSet, key)  # WRONGTYPE takes precedence over bad options.
    if radius_at and centre is not None:
        _parse_radius(search, args[radius_at], args[radius_at + 1])
    # The options that set the origin and the shape. If an option is repeated, its last value is used.
    origin = shape = args[0] if radius_at else b""
    at = first
    while at < len(args):
        arg, left = args[at].upper(), len(args) - at - 1
        taken = 1
        if arg in (b"WITHDIST", b"WITHHASH", b"WITHCOORD"):
            search.with_distance |= arg == b"WITHDIST"
            search.with_cell |= arg == b"WITHHASH"
            search.with_point |= arg == b"WITHCOORD"
        elif arg in (b"ASC", b"DESC"):
            search.order = arg
        elif arg == b"ANY":
            search.any = True
        elif arg == b"COUNT" and left:
            search.count = parse_int64(args[at + 1])
            if search.count <= 0:
                raise ReplyError("ERR", "COUNT must be > 0")
            taken = 2
        elif arg in (b"STORE", b"STOREDIST") and radius_at and not name.endswith("_RO") and left:
            search.target, search.stores_distance = args[at + 1], arg == b"STOREDIST"
            taken = 2
        elif arg == b"STOREDIST" and name == "GEOSEARCHSTORE":
            search.stores_distance = True
        elif arg == b"FROMMEMBER" and left and _may_follow(ctx, origin, arg):
            search.centre, origin, taken = _point_of_member(ctx, key, args[at + 1]), arg, 2
        elif arg == b"FROMLONLAT" and left >= 2 and _may_follow(ctx, origin, arg):
            search.centre, origin, taken = parse_point(args[at + 1], args[at + 2]), arg, 3
        elif arg == b"BYRADIUS" and left >= 2 and _may_follow(ctx, shape, arg):
            _parse_radius(search, args[at + 1], args[at + 2])
            shape, taken = arg, 3
        elif arg == b"BYBOX" and left >= 3 and _may_follow(ctx, shape, arg):
            _parse_box(search, args[at + 1], args[at + 2], args[at + 3])
            shape, taken = arg, 4
        else:
            raise syntax_error()
        at += taken
    _check(search, shown, from_somewhere=bool(origin), shaped=bool(shape))
    return search


def _may_follow(ctx: Context, earlier: bytes, option: bytes) -> bool:
    """Tell whether an option goes together with the earlier one of its kind."""
    return not earlier or (option == earlier and ctx.compat.redis_edge_replies)


def _check(search: Search, shown: str, *, from_somewhere: bool, shaped: bool) -> None:
    """Refuse incompatible options."""
    if search.target is not None and (search.with_distance or search.with_cell or search.with_point):
        name = search.name if search.name == "GEOSEARCHSTORE" else "STORE option in GEORADIUS"
        raise ReplyError("ERR", f"{name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
    if not from_somewhere:
        raise ReplyError("ERR", f"exactly one of FROMMEMBER or FROMLONLAT can be specified for {shown}")
    if not shaped:
        raise ReplyError("ERR", f"exactly one of BYRADIUS and BYBOX can be specified for {shown}")
    if search.any and not search.count:
        raise ReplyError("ERR", "the ANY argument requires COUNT argument")
    if search.count and not search.order and not search.any:
        search.order = b"ASC"
