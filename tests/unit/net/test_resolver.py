"""Host names, with a name server that the test answers for."""

import asyncio
import queue
import socket
import threading
from collections.abc import Iterator

import pytest

from respraft.net.limited_log import GRACE_S
from respraft.net.resolver import (
    CACHED_S,
    CHECK_S,
    LOOKUP_S,
    LOOKUPS_MAX,
    REPORTED_S,
    LookupFailed,
    NameCheck,
    Resolver,
)

NAME = "node.test"
PATIENT_S = 60.0
FAILURE = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")


class NameServer:
    """Each lookup waits for its answer."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self._answers: queue.SimpleQueue[list[str] | Exception] = queue.SimpleQueue()
        self._others = set(threading.enumerate())

    def resolver(self, *, timeout_s: float = PATIENT_S, fresh_s: float = PATIENT_S) -> Resolver:
        return Resolver(self._lookup, timeout_s=timeout_s, fresh_s=fresh_s, clock=lambda: self.now_s)

    def lookups(self) -> list[threading.Thread]:
        return [
            each for each in threading.enumerate() if each.name == "respraft-dns" and each not in self._others
        ]

    def will_answer(self, answer: list[str] | Exception) -> None:
        self._answers.put(answer)

    def answer_all(self, answer: list[str] | Exception) -> None:
        threads = self.lookups()
        for _ in threads:
            self.will_answer(answer)
        for thread in threads:
            thread.join()

    def _lookup(self, _host: str) -> list[str]:
        answer = self._answers.get()
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def server() -> Iterator[NameServer]:
    made = NameServer()
    yield made
    made.answer_all(FAILURE)


def resolve(resolver: Resolver, host: str = NAME) -> list[str]:
    return asyncio.run(resolver.resolve(host))


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_an_address_needs_no_lookup(server, address):
    assert resolve(server.resolver(), address) == server.resolver().resolve_at_start(address) == [address]


@pytest.mark.parametrize(("answer", "then"), [(["127.0.0.2"], ["127.0.0.2"]), (FAILURE, ["127.0.0.1"])])
def test_a_cached_name_waits_for_no_lookup_and_is_renewed_in_the_background(server, answer, then):
    def cached():
        with pytest.raises(StopIteration) as returned:  # It has awaited nothing.
            resolver.resolve_cached(NAME).send(None)
        return returned.value.value, len(server.lookups())

    resolver = server.resolver()
    server.will_answer(["127.0.0.1"])
    assert asyncio.run(resolver.resolve_cached(NAME)) == ["127.0.0.1"]
    for thread in server.lookups():
        thread.join()
    assert cached() == (["127.0.0.1"], 0)
    server.now_s += CACHED_S
    assert cached() == cached() == (["127.0.0.1"], 1)
    server.answer_all(answer)
    assert cached() == (then, 0)


def test_a_changed_address_is_noticed(server):
    resolver = server.resolver()
    for address in ("127.0.0.1", "127.0.0.2"):
        server.will_answer([address])
        assert resolve(resolver) == [address]
    assert not resolver.problems()


@pytest.mark.parametrize("error", [FAILURE, UnicodeError("label too long")])
def test_a_failure_names_dns(server, error):
    server.will_answer(error)
    with pytest.raises(LookupFailed, match=f"the DNS lookup of {NAME} has failed: (Temporary|label)"):
        resolve(server.resolver())


def test_the_last_good_address_outlasts_a_failure(server):
    resolver = server.resolver()
    for answer in (["127.0.0.1"], FAILURE):
        server.will_answer(answer)
        assert resolve(resolver) == ["127.0.0.1"]
    assert resolver.problems() == [f"the DNS lookup of {NAME} has failed: {FAILURE.strerror}"]
    server.now_s += REPORTED_S + 1
    assert not resolver.problems()


def test_a_slow_lookup_delays_nobody_who_has_an_address(server):
    resolver = server.resolver(fresh_s=0.001)
    server.will_answer(["127.0.0.1"])
    resolver.resolve_at_start(NAME)
    assert resolve(resolver) == ["127.0.0.1"]
    server.now_s += 5
    server.answer_all(["127.0.0.2"])
    assert resolver.problems() == [f"the DNS lookup of {NAME} takes more than 2 s"]
    assert resolve(resolver) == ["127.0.0.2"]


def test_an_answer_counts_after_its_timeout(server):
    resolver = server.resolver(timeout_s=0.001, fresh_s=0.001)
    with pytest.raises(LookupFailed, match="gets no answer in time"):
        resolve(resolver)
    server.answer_all(["127.0.0.1"])
    assert resolve(resolver) == ["127.0.0.1"]


def test_lookups_that_hang_take_few_threads(server):
    resolver = server.resolver(timeout_s=0.001)
    for attempts, threads in ((3, 1), (1, 2), (1, LOOKUPS_MAX), (1, LOOKUPS_MAX)):
        for _ in range(attempts):
            with pytest.raises(LookupFailed):
                resolve(resolver)
        assert len(server.lookups()) == threads
        server.now_s += LOOKUP_S


def test_a_start_looks_a_name_up_once_and_leaves_no_thread(server):
    resolver = server.resolver()
    server.will_answer(["127.0.0.1"])
    assert resolver.resolve_at_start(NAME) == resolver.resolve_at_start(NAME) == ["127.0.0.1"]
    assert not server.lookups()
    with pytest.raises(LookupFailed, match="gets no answer in time"):
        resolver.resolve_at_start("other.test", timeout_s=0.001)


class Checked:
    """A `NameCheck` whose lookup of the name of a silent node has failed."""

    def __init__(self, server: NameServer) -> None:
        self._server, resolver = server, server.resolver()
        self.resolver = resolver
        self.check = NameCheck(resolver, lambda: server.now_s)
        server.will_answer(FAILURE)
        with pytest.raises(LookupFailed):
            resolve(resolver, "silent.test")
        for thread in server.lookups():
            thread.join()

    def look(self, answering: list[str], answer: list[str] | Exception | None) -> list[str]:
        """Return the problems after its lookups have got an answer. None: they get none."""
        self._server.now_s += CHECK_S
        self.check.look(answering, ["own.test:1"])
        if answer is not None:
            self._server.answer_all(answer)
            self.check.look(answering, ["own.test:1"])
        return self.check.problems()


@pytest.mark.parametrize(("answering", "asked"), [([f"{NAME}:1"], NAME), (["[::1]:1"], "own.test")])
def test_dns_is_blamed_only_if_the_name_of_a_running_host_fails(server, caplog, answering, asked):
    checked = Checked(server)
    server.now_s += GRACE_S
    assert checked.look(answering, ["127.0.0.1"]) == checked.look(answering, ["127.0.0.1"]) == []
    assert "name servers" not in caplog.text
    assert checked.look(answering, FAILURE) == []
    assert checked.look(answering, FAILURE) == [f"the DNS lookup of {asked} has failed: {FAILURE.strerror}"]
    assert checked.look(answering, FAILURE)
    assert [each.levelname for each in caplog.records if "name servers" in each.message] == ["WARNING"]
    assert checked.look(answering, ["127.0.0.1"]) == []


def test_a_name_server_that_does_not_answer_is_blamed(server):
    checked = Checked(server)
    assert checked.look([f"{NAME}:1"], None) == checked.look([f"{NAME}:1"], None) == []
    assert checked.look([f"{NAME}:1"], None) == [f"the DNS lookup of {NAME} gets no answer in time"]


@pytest.mark.parametrize(("took_s", "answer"), [(0.1, FAILURE), (5.0, ["127.0.0.1"])])
@pytest.mark.parametrize("second", [["127.0.0.1"], FAILURE])
def test_one_lost_query_is_repeated_at_once_and_blames_nobody(server, caplog, took_s, answer, second):
    """The name server of a container engine can drop a query when any container starts or stops."""
    checked, answering = Checked(server), [f"{NAME}:1"]
    checked.look(answering, None)
    server.now_s += took_s
    server.answer_all(answer)
    checked.check.look(answering)
    assert checked.check.problems() == [] and "name servers" not in caplog.text
    assert len(server.lookups()) == 1
    server.answer_all(second)
    checked.check.look(answering)
    assert bool(checked.check.problems()) == (second is FAILURE)
    assert not server.lookups()


def test_a_node_that_has_stopped_since_the_last_look_does_not_count(server):
    checked = Checked(server)
    assert checked.look([f"{NAME}:1"], ["127.0.0.1"]) == []
    server.will_answer(FAILURE)
    resolve(checked.resolver, NAME)
    for thread in server.lookups():
        thread.join()
    assert checked.resolver.fails(f"{NAME}:1") and checked.check.problems() == []


def test_a_failure_from_before_the_return_of_a_node_does_not_count(server):
    assert Checked(server).look(["silent.test:1"], None) == []
