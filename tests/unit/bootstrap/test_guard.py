"""A lone founder gives up its data only if it has seen that no entry has a write."""

from unittest.mock import Mock

import pytest

from respraft.bootstrap import guard


def test_entries_count_as_read_only_when_that_has_worked(monkeypatch):
    def has_writes(_node, after):
        if failures:
            raise failures.pop()
        return after < 5

    failures, node = [KeyError()], Mock(**{"log_store.last_index.return_value": 5})
    monkeypatch.setattr(guard, "has_writes", has_writes)
    monkeypatch.setattr(guard, "Inquiry", Mock())
    monkeypatch.setattr(guard, "Succession", Mock())
    founder = guard.ClusterGuard(node)
    founder._has_writes = False
    with pytest.raises(KeyError):
        founder._notice_writes()
    founder._notice_writes()
    assert founder._has_writes
