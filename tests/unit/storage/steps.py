"""Changes of a state store, for tests."""

from collections.abc import Mapping, Sequence

from respraft.storage.state_batches import Step


def step_of(puts: Mapping[bytes, bytes | None], cleared: Sequence[tuple[bytes, bytes]] = ()) -> Step:
    """Return a change with these ranges and puts."""
    size = sum(map(len, puts)) + sum(len(value or b"") for value in puts.values())
    return Step(iter([(list(puts), list(puts.values()))]), cleared, len(puts), size)
