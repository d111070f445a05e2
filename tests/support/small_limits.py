"""Small limits, with which collections of a few elements are stored as those of millions are."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import ModuleType
from typing import Final
from unittest.mock import patch

from respraft.keyspace.rows import rank_index, ranks
from respraft.keyspace.types import hashes, lists, sets, sorted_sets

_LIMITS: Final[tuple[tuple[ModuleType, str, int], ...]] = (
    (hashes, "PACKED_FIELDS_MAX", 2),
    (hashes, "PACKED_AGAIN_MAX", 1),
    (sets, "PACKED_MEMBERS_MAX", 2),
    (sets, "PACKED_AGAIN_MAX", 1),
    (sorted_sets, "PACKED_MEMBERS_MAX", 2),
    (sorted_sets, "PACKED_AGAIN_MAX", 1),
    (lists, "CHUNK_ELEMENTS_MAX", 3),
    (lists, "CHUNK_ELEMENTS_MIN", 2),
    (lists, "PACKED_AGAIN_MAX", 1),
    (ranks, "PART_ROWS", 3),
    (ranks, "PART_ROWS_MAX", 4),
    (ranks, "PART_ROWS_MIN", 2),
    (rank_index, "PAGE_PARTS", 3),
    (rank_index, "PAGE_PARTS_MAX", 4),
    (rank_index, "PAGE_PARTS_MIN", 2),
)


@contextmanager
def rows_soon() -> Iterator[None]:
    """Let collections with three elements have rows, in parts of three."""
    with ExitStack() as stack:
        for module, name, value in _LIMITS:
            stack.enter_context(patch.object(module, name, value))
        yield
