"""INFO in a script. A script must have the same result on every node, so it gets only constants."""

from typing import Final

from respraft.engine.context import Context
from respraft.engine.definition import Args, Definition, Kind
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply, Verbatim

_RUN_ID: Final = b"respraft".hex().ljust(40, "0")
"""Scripts compare it with a stored one to notice a restart, in which Redis may have lost writes. No restart
or failover loses a write here, so it never changes."""

_SERVER: Final = (
    "# Server\r\n"
    "redis_version:%b\r\n"
    "redis_git_sha1:00000000\r\n"
    "redis_git_dirty:0\r\n"
    "redis_mode:standalone\r\n"
    "arch_bits:64\r\n"
    f"run_id:{_RUN_ID}\r\n"
).encode()

_WITH_SERVER: Final = (b"server", b"default", b"all", b"everything")


def _info(ctx: Context, args: Args) -> Reply:
    if any(section.lower() not in _WITH_SERVER for section in args[1:]):
        raise ReplyError(
            "ERR", "a script can call only INFO server, because the other sections differ between nodes"
        )
    return Verbatim("txt", _SERVER % ctx.compat.redis_version.encode())


INFO: Final = Definition(name=b"INFO", arity=-1, kind=Kind.LOCAL, function=_info, work=1, work_each=1)
