"""Arguments that commands of several groups have in common."""

from respraft.engine.parsing.numbers import INT64_MAX, parse_int32, parse_int64, parse_int64_within
from respraft.keyspace.rows.record import DATABASES
from respraft.resp.errors import ReplyError, database_out_of_range, syntax_error, wrong_arity


def slice_of(start: int, stop: int, length: int) -> tuple[int, int]:
    """Return the part of a sequence that Redis means by a first and a last index.

    Negative indexes count from the end. The part begins at the first number and ends before the second one.
    An empty part is 0, 0.
    """
    start = max(0, start + length if start < 0 else start)
    stop = min(length, (stop + length if stop < 0 else stop) + 1)
    return (start, stop) if start < stop else (0, 0)


def parse_database(text: bytes) -> int:
    """Return the number of a database."""
    number = parse_int32(text)
    if not 0 <= number < DATABASES:
        raise database_out_of_range()
    return number


def parse_pop_count(text: bytes) -> int:
    """Return how many elements a command is to pop: at least 0."""
    return parse_from(text, 0, "value is out of range, must be positive")


def parse_from(text: bytes, least: int, refusal: str) -> int:
    """Return a number that is not less than `least`; `refusal` is the error's text if it is, or no number."""
    try:
        number = parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", refusal) from None
    if number < least:
        raise ReplyError("ERR", refusal)
    return number


def parse_pop_options(args: list[bytes], sides: tuple[bytes, bytes]) -> tuple[list[bytes], bool, int]:
    """Return what a command like LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count] asks for.

    Returns:
        The keys; whether the side is the first one of `sides`; the count.
    """
    side_at = 2 + parse_from(args[1], 1, "numkeys should be greater than 0")
    if side_at >= len(args) or args[side_at].upper() not in sides:
        raise syntax_error()
    count = 1
    for at in range(side_at + 1, len(args), 2):
        if at > side_at + 1 or at + 1 == len(args) or args[at].upper() != b"COUNT":
            raise syntax_error()
        count = parse_from(args[at + 1], 1, "count should be greater than 0")
    return args[2:side_at], args[side_at].upper() == sides[0], count


def parse_draw_options(args: list[bytes], option: bytes) -> tuple[int, bool]:
    """Return the count of HRANDFIELD or ZRANDMEMBER, and whether its option, such as WITHVALUES, follows."""
    count = parse_int64_within(args[2], -INT64_MAX, INT64_MAX)
    has_option = len(args) > 3
    if len(args) > 4 or (has_option and args[3].upper() != option):
        raise syntax_error()
    if has_option and abs(count) > INT64_MAX // 2:
        raise ReplyError("ERR", "value is out of range")
    return count, has_option


def parse_limit(options: list[bytes]) -> int:
    """Return the last LIMIT of SINTERCARD or ZINTERCARD; 0: none."""
    limit = 0
    for at in range(0, len(options), 2):
        if options[at].upper() != b"LIMIT" or at + 1 == len(options):
            raise syntax_error()
        limit = parse_from(options[at + 1], 0, "LIMIT can't be negative")
    return limit


def channel_pattern(args: list[bytes]) -> bytes | None:
    """Return the pattern of PUBSUB CHANNELS or SHARDCHANNELS, if the call has one."""
    if len(args) > 3:
        raise wrong_arity(b"|".join(args[:2]).decode().lower())
    return args[2] if len(args) == 3 else None
