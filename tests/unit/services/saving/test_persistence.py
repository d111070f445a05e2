"""Flushes that the server asks for."""

from unittest.mock import Mock

from respraft.services.saving.persistence import flush_soon


def test_the_flush_of_changed_users_counts_as_awaited_so_that_it_does_not_rest() -> None:
    node = Mock()
    flush_soon(node)
    node.states.when_flushed.assert_called_once()
    node.replica.snapshots.want_flush.assert_called_once_with(compact_all=False)
