"""Error replies.

A function that cannot execute a command raises `ReplyError`, and the client receives one error line. Its
first word is the code. Programs use it to find out whether a write may have been executed. The text is for
people. If Redis 7.0 has an error for the case, the text is exactly the same, because some clients compare it.

Each function returns a new object. If an exception were raised several times, it would collect tracebacks.
"""

from collections.abc import Sequence
from typing import Any, Final

from respraft.byte_strings import up_to_zero

QUOTED_ARGUMENTS_BYTES_MAX: Final = 128
"""Redis shows this much of an unknown command's name, and of its arguments."""

_MOVING: Final = "a slot is being moved to another group. The command was not executed"


class ReplyError(Exception):
    """An error reply.

    Clients decide by `code`, so a code is part of the public interface and must not change. `text` is for
    people. Errors with the same code and text are equal.
    """

    def __init__(self, code: str, text: str, *, refuses_whole: bool = False) -> None:
        super().__init__(f"{code} {text}")
        self.code: Final = code
        self.text: Final = text
        self.refuses_whole: Final = refuses_whole
        """Redis would have run the command, so no transaction or script expects this error. If a nested
        command raises it, the client's whole command is undone, and fails with it."""

    def caught(self) -> ReplyError:
        """Return an error that was raised as a reply to keep.

        Its traceback has frames that refer to the reply again. This cycle would keep the request, and all
        that the command has read, until the next garbage collection.
        """
        self.__traceback__ = self.__context__ = self.__cause__ = None
        return self

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, ReplyError):
            return NotImplemented
        return self.code == other.code and self.text == other.text

    def __reduce__(self) -> tuple[Any, ...]:
        return ReplyError, (self.code, self.text)

    def __hash__(self) -> int:
        return hash((self.code, self.text))


class Shelved(ReplyError):
    """The command was not executed, because a slot is being moved or an index built. No script can return
    this class."""

    def __init__(self, is_behind: bool, text: str = _MOVING) -> None:
        """`is_behind`: only because it follows such a command in its log entry."""
        super().__init__("TRYAGAIN", text)
        self.is_behind: Final = is_behind

    def __reduce__(self) -> tuple[Any, ...]:
        return Shelved, (self.is_behind, self.text)


# Errors of respraft itself. Their codes tell whether a write may have been executed.


def no_leader() -> ReplyError:
    """The command was not executed. The client may send it again at once, to this node or another one."""
    return ReplyError("CLUSTERDOWN", "No raft leader")


def outcome_unknown() -> ReplyError:
    """The write was sent to the leader, but not applied in time. It may still be executed, at most once."""
    return ReplyError(
        "TIMEOUT",
        "outcome unknown: the write may still be executed, once. Read before you retry",
    )


def reply_lost() -> ReplyError:
    """The write was executed once. This node received its result in a snapshot, which contains no replies."""
    return ReplyError("TIMEOUT", "applied, reply lost: the write was executed once. Read to see its result")


def busy() -> ReplyError:
    """Too many writes wait on this node. The command was not executed."""
    return ReplyError("BUSY", "too many writes wait on this node. Nothing was executed. Try again later")


def loading() -> ReplyError:
    """The node has just started and replays its log. The command was not executed."""
    return ReplyError("LOADING", "respraft is replaying its log. Nothing was executed. Try again later")


def diverged() -> ReplyError:
    """The node has given up its data, and waits for that of the leader. The command was not executed."""
    text = "this node's data differs from that of the majority, and is being replaced. Nothing was executed"
    return ReplyError("LOADING", f"{text}. Use another node, or try again later")


def stalled() -> ReplyError:
    """The node cannot write to its disk. The command was not executed.

    At the code LOADING, clients in Sentinel and Cluster mode try again, and many look for the leader first.
    """
    text = "the disk of this node hangs. Nothing was executed"
    return ReplyError("LOADING", f"{text}. Use another node, or try again later")


def no_cluster(text: str) -> ReplyError:
    """The node belongs to no cluster. The command was not executed. `text` says what to do."""
    return ReplyError("NOCLUSTER", text)


# Errors for clients that are not authenticated, with the texts of Redis 7.0.


def not_authenticated() -> ReplyError:
    """This connection has not sent the password."""
    return ReplyError("NOAUTH", "Authentication required.")


def wrong_password() -> ReplyError:
    """The user does not exist, or the password is wrong. The text does not tell which."""
    return ReplyError("WRONGPASS", "invalid username-password pair or user is disabled.")


# Errors of commands, with the texts of Redis 7.0.


def wrong_type() -> ReplyError:
    """The key has a type that the command does not support."""
    return ReplyError("WRONGTYPE", "Operation against a key holding the wrong kind of value")


def wrong_arity(name: str) -> ReplyError:
    """`name` is written as COMMAND returns it: in lower case, and a subcommand as `client|kill`."""
    return ReplyError("ERR", f"wrong number of arguments for '{name}' command")


def over_limit(text: str) -> ReplyError:
    """The command is beyond a limit that Redis does not have."""
    return ReplyError("ERR", text, refuses_whole=True)


def too_many_arguments(name: str, most: int) -> ReplyError:
    """`name` is written as for `wrong_arity`."""
    text = f"too many arguments for '{name}' command: at most {most}. Split it into several commands"
    return ReplyError("ERR", text)


def too_big(most: int) -> ReplyError:
    """The command would look at more data, or build more, than a node can do at a time."""
    return over_limit(f"command needs too much data, more than {most >> 20} MiB. Use several commands")


def unknown_command(name: bytes, arguments: Sequence[bytes]) -> ReplyError:
    """The command does not exist. The text shows the beginning of the command."""
    quoted = b""
    for argument in arguments:
        room = QUOTED_ARGUMENTS_BYTES_MAX - len(quoted)
        if room <= 0:
            break
        quoted += b"'%b' " % up_to_zero(argument)[:room]
    beginning = f"with args beginning with: {_text(quoted)}"
    return ReplyError("ERR", f"unknown command '{_quotable(name)}', {beginning}")


def unknown_subcommand(command: str, subcommand: bytes) -> ReplyError:
    """`command` is written in upper case, such as `CLIENT`."""
    return ReplyError("ERR", f"unknown subcommand '{_quotable(subcommand)}'. Try {command} HELP.")


def wrong_subcommand(command: str, subcommand: bytes) -> ReplyError:
    """`command` in upper-case, as in `XGROUP`. The subcommand has wrong options."""
    text = (
        f"unknown subcommand or wrong number of arguments for '{_quotable(subcommand)}'. Try {command} HELP."
    )
    return ReplyError("ERR", text)


def syntax_error() -> ReplyError:
    """The options of the command are wrong, or they exclude each other."""
    return ReplyError("ERR", "syntax error")


def not_an_integer() -> ReplyError:
    """An argument or a stored value is not a 64-bit integer."""
    return ReplyError("ERR", "value is not an integer or out of range")


def not_a_float() -> ReplyError:
    """An argument or a stored value is not a finite number."""
    return ReplyError("ERR", "value is not a valid float")


def would_overflow() -> ReplyError:
    """The result of an increment is outside the 64-bit range."""
    return ReplyError("ERR", "increment or decrement would overflow")


def not_allowed_inside() -> ReplyError:
    """A script, or RAFT.IF, has called a command that cannot be a part of another one."""
    return ReplyError("ERR", "This Redis command is not allowed from script")


def no_such_key() -> ReplyError:
    """The command needs an existing key."""
    return ReplyError("ERR", "no such key")


def invalid_expire_time(name: str) -> ReplyError:
    """The time must be positive and within the 64-bit range. `name` is written in lower case."""
    return ReplyError("ERR", f"invalid expire time in '{name}' command")


def string_too_long() -> ReplyError:
    """The resulting string would be longer than the maximum size of a value."""
    return ReplyError("ERR", "string exceeds maximum allowed size (proto-max-bulk-len)")


def database_out_of_range() -> ReplyError:
    """There is no database with this number."""
    return ReplyError("ERR", "DB index is out of range")


def quoted(argument: bytes) -> str:
    """Return an argument as Redis shows it in the text of an error: up to the first NUL byte."""
    return _text(up_to_zero(argument))


def _quotable(argument: bytes) -> str:
    return _text(up_to_zero(argument)[:QUOTED_ARGUMENTS_BYTES_MAX])


def _text(argument: bytes) -> str:
    # `replies.py` encodes the text in the same way, so that the client receives its own bytes.
    return argument.decode("utf-8", "surrogateescape")
