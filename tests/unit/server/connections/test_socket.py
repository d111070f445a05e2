"""The memory of replies that a client has not read."""

from respraft.server.connections.socket import UnreadReplies


def test_a_reply_counts_completely_until_its_last_byte_is_sent() -> None:
    unread = UnreadReplies()
    for size in (100, 50, 200):
        unread.add(size)
    assert unread.memory_bytes(unsent_bytes=350) == 350
    assert unread.memory_bytes(unsent_bytes=251) == 350, "one byte of the first reply is left"
    assert unread.memory_bytes(unsent_bytes=250) == 250
    assert unread.memory_bytes(unsent_bytes=1) == 200


def test_replies_from_before_the_socket_was_full_count_by_their_unsent_bytes() -> None:
    unread = UnreadReplies()
    assert unread.memory_bytes(unsent_bytes=70) == 70
    unread.add(10)
    unread.clear()
    assert unread.memory_bytes(unsent_bytes=0) == 0
