"""The result of an export. It is apart from `export.py`, because a compiled module cannot define it."""

from typing import Final

import msgspec

from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9

_SERVERS: Final = {
    REDIS_7_0: "Redis 7.0",
    REDIS_7_4: "Redis 7.4",
    REDIS_8_6: "Redis 8.6",
    REDIS_8_8: "Redis 8.8",
    VALKEY_9: "Valkey 9",
}


class Exported(msgspec.Struct):
    """What was written."""

    version: int = REDIS_7_0
    time_ms: int = 0
    """The Unix time of the state. What has expired by then is left out."""
    keys: int = 0
    hashes_without_ttls: int = 0
    """Hashes whose fields have lost their TTLs."""
    reduced_streams: int = 0
    """Streams that have lost their idempotent ids, or whose released entries got a consumer."""
    has_json: bool = False
    """Only a server with the module for JSON loads the file."""
    indexes: int = 0
    """Search indexes, which are left out."""
    libraries_differ: bool = False
    """A group has other function libraries than the file."""
    users: list[bytes] = []
    """The stored ACL users, which are left out."""
    only_group: int = 0
    """The group whose keys it has, if other groups have slots too."""
    disputed_stream: bytes | None = None
    """A stream with an element that servers encode differently (`rdb/listpack.py`)."""
    is_narrow: bool = False

    @property
    def warning(self) -> str:
        """Return which servers would crash on the file, or ""."""
        if self.disputed_stream is None:
            return ""
        old, new = "Redis 7 and Valkey 8", "Redis 8.8 and Valkey 9.1"
        readers, others, flag = (new, old, "redis-7.0") if self.is_narrow else (old, new, "valkey")
        return (
            f"the stream {repr(self.disputed_stream[:200])[1:]} has a value of a length that servers encode "
            f"differently, such as 16378 bytes. This file suits {readers}. {others} would crash on it: for "
            f"them, run `respraft export --for {flag}`, or delete such entries"
        )

    @property
    def server(self) -> str:
        """Return the first server that loads the file."""
        return _SERVERS[self.version]
