"""SETBIT and GETBIT. Bloom filters send them in long pipelines, so they are compiled, unlike `bitmaps.py`."""

from respraft.byte_strings import BYTE
from respraft.commands.strings import STRING_BYTES_MAX
from respraft.engine.catalog.definition import DENY_OOM, FAST, FIRST, READONLY, WRITE, Args, command
from respraft.engine.context import Context
from respraft.engine.effects import STRING_EVENT
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import ReplyError


@command("SETBIT", arity=4, flags=WRITE | DENY_OOM, keys=FIRST, work=1)
def setbit(ctx: Context, args: Args) -> int:
    """Set a bit; return its old value."""
    key, offset = args[1], parse_offset(args[2])
    if args[3] not in (b"0", b"1"):
        raise ReplyError("ERR", "bit is not an integer or out of range")
    position, mask = offset >> 3, 128 >> (offset & 7)
    byte = ctx.string_part(key, position, position + 1)
    old = byte[0] if byte else 0
    new = old | mask if args[3] == b"1" else old & ~mask
    if new != old or not byte:
        ctx.write_string(key, position, BYTE[new], STRING_BYTES_MAX)
        ctx.notify(STRING_EVENT, "setbit", key)
    return int(old & mask != 0)


@command("GETBIT", arity=3, flags=READONLY | FAST, keys=FIRST, work=1)
def getbit(ctx: Context, args: Args) -> int:
    """Return a bit; 0 past the end."""
    offset = parse_offset(args[2])
    byte = ctx.string_part(args[1], offset >> 3, (offset >> 3) + 1)
    return int(byte != b"" and byte[0] & 128 >> (offset & 7) != 0)


def parse_offset(text: bytes, field_bits: int = 0) -> int:
    """Return the offset of a bit. If fields have `field_bits` bits, #2 is the start of the third field."""
    counts_fields = field_bits > 0 and text.startswith(b"#")
    try:
        offset = parse_int64(text[1:]) * field_bits if counts_fields else parse_int64(text)
    except ReplyError:
        offset = -1
    if not 0 <= offset >> 3 < STRING_BYTES_MAX:
        raise ReplyError("ERR", "bit offset is not an integer or out of range")
    return offset
