"""Local commands with long replies work in portions, between which other clients have their turns."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from respraft.resp.errors import ReplyError
from respraft.resp.replies import Encoded, Reply, encode_all
from respraft.runtime.deferred import Deferred
from respraft.server.commands.views import ClientView, ServerView

ITEMS_AT_ONCE: Final = 1000
"""They take 1 to 5 ms."""

STEPS_AN_ITEM: Final = 2


def array_of[Item](
    server: ServerView, client: ClientView, items: Sequence[Item], elements_of: Callable[[Item], list[Reply]]
) -> Reply | Deferred:
    """Return an array with the elements for each item: at once if the items are few."""
    if len(items) <= ITEMS_AT_ONCE:
        return [element for item in items for element in elements_of(item)]
    return array_in_portions(server, client, items, elements_of)


def array_in_portions[Item](
    server: ServerView, client: ClientView, items: Iterable[Item], elements_of: Callable[[Item], list[Reply]]
) -> Deferred:
    """Return the same later, or the error that `elements_of` raises."""
    reply, left = Deferred(), iter(items)

    def work() -> Iterator[int]:
        parts: list[bytes] = []
        count = 0
        while client.connected and (portion := list(islice(left, ITEMS_AT_ONCE))):
            try:
                elements = [element for item in portion for element in elements_of(item)]
            except ReplyError as error:
                reply.resolve(error.caught())
                return
            count += len(elements)
            parts.append(encode_all(elements, client.protocol))
            yield STEPS_AN_ITEM * len(portion)
        data = b"".join([b"*%d\r\n" % count, *parts])
        reply.resolve(Encoded(data, data))

    server.long_work.add(work())
    return reply
