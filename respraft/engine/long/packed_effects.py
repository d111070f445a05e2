"""The effects of a long write. There may be millions, so the event loop unpacks a few hundred at a time."""

from collections.abc import Sequence
from functools import reduce
from operator import or_
from typing import Final

import msgspec

from respraft.engine.effect_types import Effect

PACK_EFFECTS: Final = 500
"""Effects in one pack."""

_decode: Final = msgspec.msgpack.Decoder(list[Effect]).decode


class PackedEffects(msgspec.Struct, frozen=True, gc=False):
    """Consecutive effects of one command."""

    kind: int
    """The sum of their kinds."""
    revision: int
    data: bytes

    def unpack(self) -> list[Effect]:
        """Return the effects."""
        return _decode(self.data)


def pack(effects: Sequence[Effect]) -> list[PackedEffects]:
    """Pack the effects of one command."""
    return [_pack(effects[at : at + PACK_EFFECTS]) for at in range(0, len(effects), PACK_EFFECTS)]


def of_kinds(packs: Sequence[PackedEffects], kinds: int) -> Sequence[Effect | PackedEffects]:
    """Return the packs that have effects of these kinds. If there is only one, return those effects."""
    wanted = [each for each in packs if each.kind & kinds]
    return [effect for effect in wanted[0].unpack() if effect.kind & kinds] if len(wanted) == 1 else wanted


def _pack(effects: Sequence[Effect]) -> PackedEffects:
    kinds = reduce(or_, {each.kind for each in effects})
    return PackedEffects(kinds, effects[0].revision, msgspec.msgpack.encode(effects))
