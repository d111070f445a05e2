"""The revision of a key: what WATCH, RAFT.IF and RAFT.REVISION compare.

Every change gives a key a new revision, and revisions only grow, over all keys of the cluster. Two changes
leave the record of a key as it is. SWAPDB gives its revision to all keys of both databases. And a hash whose
field has expired has a provisional revision until the field is removed, usually within a tick. No condition
holds for such a hash, because more fields may have expired since its revision was read.
"""

from respraft.engine.context import Context, ExpiryAhead
from respraft.keyspace.revision_clock import LAST_PLACE
from respraft.keyspace.rows.record import parts_expiry_of, revision_in


def revision_of(ctx: Context, key: bytes) -> int:
    """Return the revision of the last change of a key; 0 if there is no such key."""
    record = ctx.find(key)
    if record is None:
        return 0
    last = max(record.revision, ctx.swap_revision())
    if not _has_expired_fields(ctx, key):
        return last
    # It is lower than the revision of the removal, and than those of later entries.
    return last + 1 if ctx.compat.revisions_follow_time else max(last, (last | LAST_PLACE) - 1)


def has_revision(ctx: Context, key: bytes, expected: int) -> bool:
    """Tell whether a watched key has not changed. `expected` is `Watched.revision`."""
    found = revision_of(ctx, key)
    if expected >= 0 or not ctx.compat.exact_revisions:
        return holds(ctx, key, expected, found)
    since, data = -expected, ctx.data
    expired = data.get(key)
    return not (
        found
        or (expired is not None and revision_in(expired) >= since)
        or ctx.swap_revision() >= since
        or data.removals.may_have_existed(data.number, key, since)
    )


def holds(ctx: Context, key: bytes, expected: int, found: int) -> bool:
    """Tell whether a key whose `revision_of` is `found` meets a condition."""
    return found == expected and not (found and _has_expired_fields(ctx, key))


def _has_expired_fields(ctx: Context, key: bytes) -> bool:
    """Tell whether a key is a hash with expired fields that are not removed yet."""
    stored = ctx.data.get(key)
    if stored is None or not ctx.compat.exact_revisions:
        return False
    expire_at = parts_expiry_of(stored)
    if ctx.log_time_ms < expire_at <= ctx.now_ms:
        raise ExpiryAhead
    return expire_at <= ctx.now_ms
