"""Each kind of client runs its own workload. Otherwise its checks would have nothing to judge."""

import inspect

import pytest

from tests.chaos import collectors, customers, groups, job_queue, ledger, listeners, workers
from tests.chaos.clients import Client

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
