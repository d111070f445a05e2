"""Random geo commands, right and wrong."""

from typing import Final

from hypothesis import strategies as st

from tests.unit.commands.lines.words import KEY, joined, line, one_of, options

_LONGITUDE: Final = one_of(b"0 10.5 11.25 12.125 13.361389 15.087269 -122.4 179.99 180 -180 181 x")
_LATITUDE: Final = one_of(b"0 35.5 37.502669 38.115556 38.2 39.75 -33.8 85.05 86 nan")
_MEMBER: Final = one_of(b"Palermo Catania m1 m2 m3 m4")
_EXTENT: Final = one_of(b"0 1 50.5 200 500 1000 5000 20000 -1 x")
_UNIT: Final = one_of(b"m km km KM ft mi x")
_PLACE: Final = st.tuples(_LONGITUDE, _LATITUDE, _MEMBER).map(list)
_SHOWN: Final = line(one_of(b"WITHDIST WITHHASH WITHCOORD"))
_ORDER: Final = st.one_of(
    line(one_of(b"ASC DESC ANY foo")),
    line(b"COUNT", one_of(b"1 2 5 0 -1")),
    line(b"COUNT", b"3", b"ANY"),
)
_STORE: Final = line(one_of(b"STORE STOREDIST"), KEY)
_FROM: Final = st.one_of(line(b"FROMMEMBER", _MEMBER), line(b"FROMLONLAT", _LONGITUDE, _LATITUDE))
_SHAPE: Final = st.one_of(line(b"BYRADIUS", _EXTENT, _UNIT), line(b"BYBOX", _EXTENT, _EXTENT, _UNIT))
_AGAIN: Final = st.one_of(_FROM, _SHAPE)

GEO: Final = st.one_of(
    joined(line(b"GEOADD", KEY), options(line(one_of(b"NX XX CH")), most=2), _PLACE, options(_PLACE, most=4)),
    joined(line(b"GEOADD", KEY), _PLACE, options(_PLACE, most=6)),
    line(one_of(b"GEOPOS GEOHASH GEODIST"), KEY, _MEMBER, _MEMBER),
    line(b"GEODIST", KEY, _MEMBER, _MEMBER, _UNIT),
    joined(
        line(one_of(b"GEORADIUS GEORADIUS_RO"), KEY, _LONGITUDE, _LATITUDE, _EXTENT, _UNIT),
        options(_SHOWN, _ORDER, _STORE),
    ),
    joined(
        line(one_of(b"GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO"), KEY, _MEMBER, _EXTENT, _UNIT),
        options(_SHOWN, _ORDER, _STORE),
    ),
    joined(line(b"GEOSEARCH", KEY), _FROM, _SHAPE, options(_SHOWN, _SHOWN, _ORDER, _ORDER, _AGAIN)),
    joined(line(b"GEOSEARCHSTORE", KEY, KEY), _FROM, _SHAPE, options(_ORDER, line(b"STOREDIST"), _AGAIN)),
)
