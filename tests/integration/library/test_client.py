"""`Client` and `AsyncClient`: failover, forks, passwords and TLS, and no write twice."""

import asyncio
import contextlib
import math
import multiprocessing
import shutil
import socket
import ssl
import subprocess
import threading

import pytest
import redis
import trustme

import respraft
from respraft.testing import Cluster
from tests.integration.commands import done
from tests.integration.eventually import eventually
from tests.integration.library.machines import Bank, Memo, Overdrawn
from tests.integration.ports import LOOPBACK, free_ports


@pytest.fixture(params=["threads", "asyncio"])
def connect(request):
    """Return a function that makes a client of either kind, and returns its `call` as a blocking function."""
    with contextlib.ExitStack() as opened:
        runner = opened.enter_context(asyncio.Runner())

        def connect(addresses, machine=Bank, stale=False, **options):
            options = {"timeout": 60, **options}
            if request.param == "threads":
                return (
                    opened.enter_context(respraft.Client(machine, addresses, **options))
                    .using(stale=stale)
                    .call
                )
            client = respraft.AsyncClient(machine, addresses, **options).using(stale=stale)
            opened.callback(lambda: runner.run(client.close()))
            return lambda *args: runner.run(client.call(*args))

        yield connect


@contextlib.contextmanager
def cutting(address, word):
    """Yield the address of a relay, which closes in place of the reply to a request with `word`."""

    def serve():
        host, _, port = address.rpartition(":")
        with contextlib.suppress(OSError):
            while True:
                with listening.accept()[0] as client, socket.create_connection((host, int(port))) as node:
                    while request := client.recv(1 << 16):
                        node.sendall(request)
                        reply = node.recv(1 << 16)
                        if word in request:
                            break
                        client.sendall(reply)

    with socket.create_server((LOOPBACK, 0)) as listening:
        threading.Thread(target=serve, daemon=True).start()
        yield f"{LOOPBACK}:{listening.getsockname()[1]}"
        listening.shutdown(socket.SHUT_RD)


@pytest.mark.quick
def test_a_client_has_the_results_and_errors_of_a_node_and_outlasts_restarts(connect):
    with Cluster(Bank) as cluster:
        call = connect(cluster.addresses)
        assert call(Bank.note, Memo("a")) == [Memo("a")]
        with pytest.raises(Overdrawn) as refusal:
            call(Bank.add, "ada", -2)
        assert refusal.value.missing == 2
        with pytest.raises(respraft.CommandError, match="KeyError"):
            call(Bank.crash)
        with pytest.raises(TypeError):
            call(Bank.add, "ada", "1")
        for node_id in (1, 2, 3):
            cluster.stop(node_id)
            assert call(Bank.balance, "ada") == node_id - 1
            assert call(Bank.add, "ada", 1) == node_id
            cluster.restart(node_id)
        assert connect(cluster.addresses, stale=True)(Bank.balance, "nobody") == 0


def test_a_client_follows_a_recovered_cluster_but_no_emptied_one(connect):
    with Cluster(Bank, size=2) as cluster:
        call, home = connect(cluster.addresses), cluster._directory
        assert call(Bank.add, "ada", 1) == 1
        cluster.stop(1), cluster.stop(2)
        done("recover", "--yes", "--dir", home / "1")
        cluster.restart(1)
        assert call(Bank.add, "ada", 1) == 2
        cluster.stop(1)
        shutil.rmtree(home / "1"), shutil.rmtree(home / "2")
        cluster.restart(1), cluster.restart(2)
        with pytest.raises(respraft.Unreachable, match="restart this program"):
            call(Bank.add, "ada", 1)
        assert connect(cluster.addresses)(Bank.balance, "ada") == 0


def test_a_write_avoids_a_connection_that_the_node_has_just_closed(connect, monkeypatch):
    """The event loop of the client does not run between its calls, so only the kernel knows of the close."""
    monkeypatch.setattr("respraft.library.client.CHECKED_S", math.inf)
    with Cluster(Bank, size=1) as cluster:
        call = connect(cluster.addresses)
        assert call(Bank.add, "ada", 1) == 1
        cluster.stop(1)
        cluster.restart(1)
        assert call(Bank.add, "ada", 1) == 2


def test_a_write_without_a_reply_is_not_sent_again_but_a_read_is(connect):
    with Cluster(Bank, size=1) as cluster:
        with cutting(cluster.addresses[0], b"ada") as relay:
            call = connect([relay, *cluster.addresses])
            with pytest.raises(respraft.OutcomeUnknown):
                call(Bank.add, "ada", 1)
            assert connect([relay, *cluster.addresses])(Bank.balance, "ada") == 1
        assert call(Bank.add, "ada", 1) == 2


def test_a_node_that_hangs_is_passed_over_and_none_at_all_is_not_executed(connect):
    with Cluster(Bank, size=1) as cluster, socket.create_server((LOOPBACK, 0)) as silent:
        assert connect([f"{LOOPBACK}:{silent.getsockname()[1]}", *cluster.addresses])(Bank.add, "ada", 1) == 1
    with pytest.raises(respraft.Unreachable, match="cannot connect"):
        connect(f"{LOOPBACK}:{free_ports(1)[0]}", timeout=0.3)(Bank.add, "ada", 1)


def test_a_client_with_newer_code_than_the_nodes_is_refused_at_once(connect):
    class Newer(Bank):
        @respraft.write
        def close(self, context) -> None: ...

    with Cluster(Bank) as cluster, pytest.raises(respraft.NotUpgraded, match="close"):
        connect(cluster.addresses, Newer, timeout=3600)(Newer.close)


def test_a_client_uses_the_password_and_tls_and_names_what_is_wrong(connect, tmp_path):
    authority, trusting = trustme.CA(), ssl.create_default_context()
    authority.issue_cert(LOOPBACK).private_key_and_cert_chain_pem.write_to_path(tmp_path / "node.pem")
    authority.configure_trust(trusting)
    tls = respraft.TlsConfig(certificate_file=str(tmp_path / "node.pem"))
    with Cluster(Bank, size=1, client_password="right", client_tls=tls) as cluster:
        [address] = cluster.addresses
        call = connect(address, password="right", tls=trusting)
        assert [call(Bank.add, "ada", 1) for _ in range(3)] == [1, 2, 3]
        for place, options, text in (
            (address, {"tls": trusting}, "client_password"),
            (address, {"tls": trusting, "password": "wrong"}, "WRONGPASS"),
            (address, {"tls": True, "password": "right"}, "cannot trust the certificate"),
            (address.replace(LOOPBACK, "localhost"), {"tls": trusting, "password": "right"}, "cannot trust"),
            (address, {"password": "right"}, "TLS"),
        ):
            with pytest.raises(respraft.Unreachable, match=text):
                connect(place, timeout=3600, **options)(Bank.add, "ada", 1)


@pytest.mark.requires_tool("openssl")
def test_a_client_says_how_to_accept_an_authority_without_a_key_usage(connect, tmp_path):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -noenc"
    signed = (
        f"-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:{LOOPBACK} -addext basicConstraints=CA:FALSE"
    )
    for name, more in (("ca", ""), ("node", signed)):
        words = f"{new} -subj /CN={name} -keyout {name}.key -out {name}.pem {more}".split()
        subprocess.run(words, cwd=tmp_path, check=True, capture_output=True)
    tls = respraft.TlsConfig(certificate_file=str(tmp_path / "node.pem"), key_file=str(tmp_path / "node.key"))
    context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
    with Cluster(Bank, size=1, client_tls=tls) as cluster:
        with pytest.raises(respraft.Unreachable, match=r"key usage.*&= ~ssl.VERIFY_X509_STRICT"):
            connect(cluster.addresses, tls=context)(Bank.add, "ada", 1)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        assert connect(cluster.addresses, tls=context)(Bank.add, "ada", 1) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_workers_share_no_connection_and_cannot_call_the_node():
    async def add_async():
        return await other.call(Bank.add, "ada", 1)

    def work():
        for _ in range(20):
            results.put(client.call(Bank.add, "ada", 1))
        results.put(asyncio.run(add_async()))
        with pytest.raises(RuntimeError, match="forked.*respraft.Client"):
            cluster[1].call(Bank.add, "ada", 1)
        cluster[1].stop()

    forking = multiprocessing.get_context("fork")
    results = forking.SimpleQueue()
    with (
        Cluster(Bank, size=1) as cluster,
        respraft.Client(Bank, cluster.addresses) as client,
        asyncio.Runner() as runner,
    ):
        other = respraft.AsyncClient(Bank, cluster.addresses)
        assert [client.call(Bank.add, "ada", 1), runner.run(add_async())] == [1, 2]
        workers = [forking.Process(target=work) for _ in range(3)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
        assert [worker.exitcode for worker in workers] == [0, 0, 0]
        assert sorted(results.get() for _ in range(63)) == list(range(3, 66))
        assert [client.call(Bank.add, "ada", 1), runner.run(add_async())] == [66, 67]
        runner.run(other.close())


def test_many_tasks_share_a_client_and_a_cancelled_call_leaves_no_reply_behind():
    async def run():
        async with respraft.AsyncClient(Bank, cluster.addresses, timeout=60) as client:
            totals = await asyncio.gather(*[client.call(Bank.add, "ada", 1) for _ in range(300)])
            assert sorted(totals) == list(range(1, 301))
            calling = asyncio.create_task(client.call(Bank.add, "bob", 7))
            await asyncio.sleep(0)
            calling.cancel()
            assert await client.call(Bank.balance, "ada") == 300

    with Cluster(Bank, size=1) as cluster:
        asyncio.run(run())


@pytest.mark.parametrize("addresses", [[], ["host"], "a:1,,b:2"])
def test_addresses_without_a_port_are_refused(addresses):
    with pytest.raises(respraft.ConfigError):
        respraft.Client(Bank, addresses)


def test_a_follower_takes_a_demotion_and_a_promotion_although_it_has_no_reports():
    with Cluster(Bank) as cluster:
        asked, changed = sorted({1, 2, 3} - {cluster.leader()})
        with redis.Redis.from_url(f"redis://{cluster.addresses[asked - 1]}", protocol=3) as client:
            for change, votes in (("DEMOTE", 2), ("PROMOTE", 3)):
                eventually(lambda change=change: accepts(client, "RAFT.NODE", change, changed))
                assert (
                    sum(each[b"voter"] for each in client.execute_command("RAFT.STATUS")[b"members"]) == votes
                )


def accepts(client, *command):
    with contextlib.suppress(redis.ResponseError):
        return client.execute_command(*command)
    return None
