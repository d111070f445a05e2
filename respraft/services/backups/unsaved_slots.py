"""Counts the slots that have moved to a group since its newest backup."""

from respraft.backup.points import Point, Share


def unsaved_slots(share: Share | None, newest: Point | None) -> int:
    """Return 0 without any backup, which is a finding of its own. A backup without a map has no slots."""
    if share is None or newest is None or share == newest.share:
        return 0
    return (_bits(share) & ~(_bits(newest.share) if newest.share else 0)).bit_count()


def _bits(share: Share) -> int:
    return sum((2 << last) - (1 << first) for first, last, _ in share.ranges)
