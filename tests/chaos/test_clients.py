"""Each kind of client runs its own workload. Otherwise its checks would have nothing to judge."""

import inspect

import pytest
from hiredis import ReplyError

from tests.chaos import collectors, customers, groups, job_queue, ledger, listeners, workers
from tests.chaos.clients import Client, as_a_whole, code_of

KINDS = [
    kind
    for module in (collectors, customers, groups, job_queue, ledger, listeners, workers)
    for _, kind in inspect.getmembers(module, inspect.isclass)
    if issubclass(kind, Client) and kind.__module__ == module.__name__
]


@pytest.mark.parametrize("kind", KINDS)
def test_each_private_method_of_a_client_is_an_override_or_has_a_caller(kind):
    source = inspect.getsource(inspect.getmodule(kind))
    private = [name for name, each in vars(kind).items() if inspect.isfunction(each) and name.startswith("_")]
    assert [name for name in private if not hasattr(Client, name) and f"self.{name}" not in source] == []


FULL = ReplyError("OOM command not allowed: the disk of node 2 is nearly full")


def test_only_a_full_disk_excuses_a_discarded_transaction():
    assert code_of(ReplyError(f"EXECABORT Transaction discarded because of: {FULL}")) == "OOM"
    assert code_of(ReplyError("EXECABORT Transaction discarded because of previous errors.")) == "EXECABORT"


def test_a_full_disk_may_not_refuse_a_part_of_a_transaction():
    assert as_a_whole([b"job", 1]) == [b"job", 1]
    with pytest.raises(AssertionError, match="a part of a transaction"):
        as_a_whole([b"job", FULL])
