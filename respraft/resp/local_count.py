"""The one reply to a write that may differ between nodes."""


class LocalCount(int):
    """A number that only this node knows: the subscribers of PUBLISH. Checksums of replies leave it out."""

    __slots__ = ()
