"""Random commands of each command group."""

from typing import Final

from tests.unit.commands.lines.bitmaps import BITMAPS
from tests.unit.commands.lines.field_expiry import FIELD_EXPIRY
from tests.unit.commands.lines.geo import GEO
from tests.unit.commands.lines.hashes import HASHES
from tests.unit.commands.lines.hyperloglog import HYPERLOGLOG
from tests.unit.commands.lines.lists import LISTS
from tests.unit.commands.lines.sets import SETS
from tests.unit.commands.lines.sorted_sets import SORTED_SETS, SORTED_SETS_BY_MEMBER
from tests.unit.commands.lines.streams import STREAMS
from tests.unit.commands.lines.strings import STRINGS
from tests.unit.commands.lines.values import VALUES
from tests.unit.commands.lines.words import Words

FAMILIES: Final[dict[str, Words]] = {
    "strings": STRINGS,
    "hashes": HASHES,
    "hashes with TTLs": FIELD_EXPIRY,
    "lists": LISTS,
    "sets": SETS,
    "sorted sets": SORTED_SETS,
    "sorted sets by member": SORTED_SETS_BY_MEMBER,
    "bitmaps": BITMAPS,
    "hyperloglog": HYPERLOGLOG,
    "streams": STREAMS,
    "geo": GEO,
    "values of all types": VALUES,
}
"""Those of a family are mixed with those on strings, so that wrong types occur."""
