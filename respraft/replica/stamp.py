"""What the writes of a proxied connection carry into the log (`proxy/__init__.py`)."""

from typing import Annotated, Final, TypeAlias

import msgspec

from respraft.proxy.wire import Number

WRITES: Final = -1
TRY: Final = -2
"""Of a blocking command. It uses up its position only if it finds something."""
RESUME: Final = -3
"""It only raises the epoch. Its command is a PING."""
UNRECORDED: Final = 1 << 32
"""Of an administrative command, which is fenced but never resumed. No try has this place."""


class Stamp(msgspec.Struct, array_like=True, frozen=True, gc=False):
    connection: bytes
    """Its id, and the name of its user. So no other user can fence it, or get its replies."""
    epoch: Number
    position: Number
    """So many commands of the connection are answered, and the proxy has acknowledged that."""
    seen: Number
    """A revision that the proxy had seen before these writes were proposed."""
    protocol: Annotated[int, msgspec.Meta(ge=2, le=3)]
    kind: Annotated[int, msgspec.Meta(ge=RESUME, le=UNRECORDED)]
    """One of the constants above, or the place of a try in a transaction that several clients share."""


Span: TypeAlias = tuple[Number, Number, Number, list[Stamp]]
"""The writes of one bundle in a batch: the position of the first one, their number, how many have run in
earlier entries, and the bundle's stamps."""
