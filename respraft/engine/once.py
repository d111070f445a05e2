"""The rules of RAFT.ONCE: when a request runs, and what is stored as its reply.

`commands/raft.py` follows them for a request that runs. A long write that is dropped does not run, but its
client is told that nothing was changed. Another copy of its request may be on its way through another node.
So the error is stored as the reply, and that copy gets it, too.

A stored reply may have values of any key. So a user with limited permissions gets only those of its own
requests.

In a sharded cluster a client id has a record for each slot. A slot sees only some numbers of the client, so
they only have to rise.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from respraft.engine.access import admit
from respraft.engine.acl.rules import User
from respraft.engine.acl.users import AS, DEFAULT, original
from respraft.engine.catalog.definition import WRAPPER_ARGUMENTS, Args
from respraft.engine.executor import Executor
from respraft.engine.long.commands import WRAPPERS
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.slot_check import DEPTH_MAX, all_keys
from respraft.keyspace.once_replies import OnceReplies
from respraft.keyspace.slots import slot_of
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, RESP3, Encoded, Reply, encode_short

CLIENT_ID_BYTES_MAX: Final = 128
"""An id stays on disk permanently. This is enough for a host name, a process id and a random number."""

REPLY_BYTES_MAX: Final = 64 << 10
"""A longer reply is not kept, because it would take the place of hundreds of others."""

DROPPED_REQUESTS_MAX: Final = 10_000
"""So many requests of a dropped transaction get its error. They are stored on the event loop."""

_NAME: Final = b"RAFT.ONCE"

_NEEDS_KEY: Final = (
    "in a sharded cluster, RAFT.ONCE needs a command with a key, and with the right number of arguments. "
    "Nothing was executed"
)

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode


def run_once(
    executor: Executor, user: User | None, args: Args, revision: int, run: Callable[[], Reply]
) -> Reply:
    """Return the stored reply of a request. If it is its client's next one, store what `run` returns first.

    Raises:
        ReplyError: The request is malformed or out of order, its reply is not kept, or its refusal is not
            final. Nothing is stored.
    """
    client, sequence = args[1], parse_from(args[2], 1, "sequence must be an integer from 1 on")
    if not 1 <= len(client) <= CLIENT_ID_BYTES_MAX:
        raise ReplyError("ERR", f"client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes")
    keyspace = executor.context.keyspace
    executed, slot = keyspace.executed, -1
    has_owners = executor.context.compat.once_replies_have_owners
    owner = user.name if has_owners and user is not None and not user.may_do_all else None
    if keyspace.slots is not None:
        find = executor.resolver.for_keys
        keys = all_keys(find(args), args, find)
        if not keys:
            raise ReplyError("ERR", _NEEDS_KEY)
        if keyspace.slots.map.has_history and sequence <= executed.last(client):
            return _first_reply(executed, client, sequence, -1, owner)
        slot = slot_of(keys[0])
    last = executed.last(client, slot)
    is_passed = slot >= 0 and sequence < last and executor.context.compat.tells_overtaken_once
    if is_passed and executed.reply(client, sequence, slot) is None:
        raise ReplyError(
            "OVERTAKEN",
            f"request {last} of this client id has run in this slot. This one will not run, and it is "
            "unknown whether it has run before. Await each reply before you send a higher number",
        )
    if sequence <= last:
        return _first_reply(executed, client, sequence, slot, owner)
    if sequence > last + 1 and slot < 0:
        raise ReplyError("GAP", f"sequence {last + 1} of this client id comes first. Nothing was executed")
    try:
        reply = run()
    except ReplyError as limit:
        # A transaction must fail as a whole. And at TRYAGAIN, a client sends the same number again.
        context = executor.context
        if context.compat.refuses_whole and (context.in_transaction or limit.code == "TRYAGAIN"):
            raise
        reply = limit.caught()
    executed.add(client, sequence, _stored(reply, owner), revision, slot)
    return reply


def record_dropped(executor: Executor, revision: int, command: Args, error: ReplyError) -> Reply:
    """Store `error` as the reply of the requests in the dropped write of a long entry. Return its reply.

    That is `error`, unless the write is a single request and another copy of it has a reply already. If its
    slot is frozen or in another group, nothing can be stored, and a copy may still run. So it is redirected.
    """
    keyspace = executor.context.keyspace
    is_transaction = command[0] == TRANSACTION and len(command) > 1
    reply: Reply = error
    left = DROPPED_REQUESTS_MAX
    keyspace.flusher.begin()
    keyspace.allow_writes(allowed=True)
    try:
        for args in _may_have_requests(command) if is_transaction else [command]:
            requests = _requests_in(executor, args)
            if isinstance(requests, ReplyError):
                reply = requests
                continue
            left -= len(requests)
            if left < 0:
                break
            reply = _fail(executor, executor.resolver.sender_of(args), requests, revision, error)
    finally:
        keyspace.allow_writes(allowed=False)
        keyspace.journal.clear()
    return error if is_transaction else reply


def _may_have_requests(transaction: Args) -> list[Args]:
    """Return the commands of a transaction that names RAFT.ONCE. A large one is slow to decode."""
    if _NAME in transaction[1].upper():
        with suppress(msgspec.DecodeError):  # A faulty node has sent it.
            return list(filter(None, decode_transaction(transaction).commands))
    return []


def _requests_in(executor: Executor, command: Args) -> list[Args] | ReplyError:
    """Return the requests that a command would reach if all conditions of RAFT.IF held, outermost first.

    Return the error instead if its slots do not let it run here now.
    """
    resolver, args = executor.resolver, original(command)
    if len(args) <= WRAPPER_ARGUMENTS or args[0].upper() not in WRAPPERS:
        return []
    user = resolver.sender_of(command)
    if user is None and command[0] == AS and command[1] != DEFAULT:  # The user was deleted.
        return []
    requests: list[Args] = []
    slots = executor.context.keyspace.slots
    for _ in range(DEPTH_MAX + 1):
        if len(args) <= WRAPPER_ARGUMENTS or args[0].upper() not in WRAPPERS:
            break
        definition = resolver.definition(args)
        if not definition.name:
            break
        if rejection := admit(user, definition, args, False, slots, resolver.for_keys, True):
            return rejection.error if rejection.denial is None else requests
        if args[0].upper() == _NAME:
            requests.append(args)
        args = args[WRAPPER_ARGUMENTS:]
    return requests


def _fail(
    executor: Executor, user: User | None, requests: Sequence[Args], revision: int, error: ReplyError
) -> Reply:
    """Return the reply of nested requests whose command fails with `error`."""
    if not requests:
        return error
    try:
        return run_once(
            executor,
            user,
            requests[0],
            revision,
            partial(_fail, executor, user, requests[1:], revision, error),
        )
    except ReplyError as refusal:
        return refusal.caught()


def _first_reply(
    executed: OnceReplies, client: bytes, sequence: int, slot: int, owner: bytes | None
) -> Encoded:
    """Return a stored reply. `owner`: the user who asks, unless it may see all replies."""
    stored = executed.reply(client, sequence, slot)
    if stored is None:
        text = "this request was executed once, earlier. Its reply is not kept any more"
        raise ReplyError("EXECUTED", text)
    forms = _decode(stored)
    if owner is not None and forms[1:-1] != [owner]:
        text = "this request was executed once, earlier. Its reply is not kept for this user"
        raise ReplyError("EXECUTED", f"{text}. Give each user its own client ids")
    return Encoded(forms[0], forms[-1])


def _stored(reply: Reply, owner: bytes | None) -> bytes | None:
    """Return a reply as it is sent in RESP2 and RESP3, or None if it is too long.

    An owner stands between the two forms. Without one, equal forms are stored once.
    """
    forms = [encode_short(reply, protocol, REPLY_BYTES_MAX) for protocol in (RESP2, RESP3)]
    if None in forms:
        return None
    return _encode(forms[: len(set(forms))] if owner is None else [forms[0], owner, forms[1]])
