"""Peer networks that are connected by real sockets on loopback."""

import asyncio
import random
import struct
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme

from respraft.config import TlsConfig
from respraft.config.open_files import shares
from respraft.net.certificates import Certificates
from respraft.peer.codec import MESSAGE, encode_frame
from respraft.peer.handshake import Dialing
from tests.integration.ports import free_ports
from tests.unit.peer.support import (
    PATIENCE_S,
    SECRET,
    Blob,
    Nodes,
    codec,
    heartbeat,
    introduction,
    peer_config,
    run_with_nodes,
    turns,
)


class RawConnection:
    """A raw connection to a node's peer port."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    @classmethod
    async def open(cls, port: int) -> RawConnection:
        return cls(*await asyncio.open_connection("127.0.0.1", port))

    async def until_closed(self) -> bytes:
        """Return all bytes that arrive until the node closes the connection."""
        received = b""
        try:
            async with asyncio.timeout(PATIENCE_S):
                while chunk := await self.reader.read(1000):
                    received += chunk
        except ConnectionError:
            pass
        finally:
            self.writer.close()
        return received


def dialing(node_id: int = 1, to: int = 2) -> Dialing:
    """The handshake of a dialer that has the secret."""
    own = introduction(node_id)
    return Dialing(own=own, to=to, check=lambda _: None, nonce=bytes(32), secret=SECRET)


async def raw_peer(port: int, *, node_id: int = 1, to: int = 2) -> RawConnection:
    """Connect as node `node_id` and complete the handshake."""
    connection = await RawConnection.open(port)
    handshake = dialing(node_id, to)
    connection.writer.write(handshake.start())
    while handshake.peer is None:
        assert handshake.refusal is None
        connection.writer.write(handshake.feed(await connection.reader.read(1000)))
    return connection


def test_messages_reach_every_node_in_order() -> None:
    async def whole(nodes: Nodes) -> None:
        for node_id in (1, 2, 3):
            await nodes.start(node_id)
        await nodes.connect_all()
        for number in range(1000):
            for sender, network in nodes.networks.items():
                for to in nodes.networks:
                    if to != sender:
                        assert network.send(to, heartbeat(sender, number))
                network.flush()
        for node_id, owner in nodes.owners.items():
            await owner.until_messages(2000)
            for sender in {1, 2, 3} - {node_id}:
                numbers = [message for source, _, message in owner.messages if source == sender]
                assert numbers == [heartbeat(sender, number) for number in range(1000)]
            assert {incarnation for _, incarnation, _ in owner.messages} == {
                1000 + sender for sender in {1, 2, 3} - {node_id}
            }

    run_with_nodes(whole)


def test_a_long_message_does_not_delay_a_small_one() -> None:
    async def whole(nodes: Nodes) -> None:
        one, _ = await nodes.start(1)
        _, owner = await nodes.start(2)
        await nodes.connect_all()
        blob = Blob(sender=1, payload=random.Random(1).randbytes(10 << 20))
        assert one.send(2, blob)
        assert one.send(2, heartbeat(1))
        one.flush()
        await owner.until_messages(2)
        assert [message for _, _, message in owner.messages] == [heartbeat(1), blob]

    run_with_nodes(whole)


def test_the_status_has_the_counters_of_each_peer() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        _, second = await nodes.start(2)
        assert not one.send(2, heartbeat(1))  # Node 2 is not known yet, so the message is not counted.
        one.set_peers({1: "127.0.0.1:1", 2: f"127.0.0.1:{nodes.networks[2].port}"})
        assert not one.send(2, heartbeat(1))
        await first.until_event("up", 2)
        one.send(2, heartbeat(1))
        one.flush()
        await second.until_messages(1)

        assert list(one.status()) == [2]
        here = one.status()[2]
        assert (here.connected, here.accepted, here.incarnation) == (True, False, 1002)
        assert (here.dial_attempts, here.dial_errors, here.dial_oks) == (1, 0, 1)
        assert (here.messages_sent, here.messages_dropped, here.queue_bytes) == (1, 1, 0)
        assert 0 <= here.last_connect_age_s < PATIENCE_S

        there = nodes.networks[2].status()[1]
        assert (there.connected, there.accepted, there.incarnation, there.address) == (False, True, 1001, "")
        assert (there.messages_received, there.last_connect_age_s) == (1, -1.0)
        assert there.bytes_received == here.bytes_sent

    run_with_nodes(whole)


def test_the_link_up_event_has_incarnation_start_counter_and_empty() -> None:
    async def whole(nodes: Nodes) -> None:
        _, first = await nodes.start(1)
        _, second = await nodes.start(2, incarnation=2**64 - 1)
        second.empty = True
        await nodes.connect_all()
        assert first.events == [("up", 2, 2**64 - 1, 1, True)]
        assert [peer.incarnation for peer in first.checked] == [2**64 - 1] * 2  # Once for each link.

    run_with_nodes(whole)


def test_a_node_introduces_itself_as_empty_only_if_it_is_empty_at_the_end_of_the_handshake() -> None:
    """Empty nodes found a cluster. If the log has its first entry already, this would be a second cluster."""

    async def whole(nodes: Nodes) -> None:
        network, owner = await nodes.start(2)
        owner.empty = True
        connection = await RawConnection.open(network.port)
        handshake = dialing()
        connection.writer.write(handshake.start())
        proof = b""
        while not proof:
            proof = handshake.feed(await connection.reader.read(1000))
        owner.empty = False  # The node gets its first log entry.
        connection.writer.write(proof)
        while handshake.peer is None:
            assert handshake.refusal is None
            handshake.feed(await connection.reader.read(1000))
        assert not handshake.peer.empty
        connection.writer.close()

    run_with_nodes(whole)


def test_the_end_and_the_return_of_a_peer_are_detected_at_once() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, _ = await nodes.start(2)
        port = two.port
        await nodes.connect_all()
        assert not one.ended_by_peer(2)

        await nodes.stop(2)
        await first.until_event("dial refused", 2)
        assert ("down", 2, True) in first.events
        await first.until(lambda: one.ended_by_peer(2))
        assert not one.send(2, heartbeat(1))
        assert one.status()[2].dial_errors >= 1

        first.events.clear()
        two, second = await nodes.start(2, incarnation=77, listen=f"127.0.0.1:{port}")
        two.set_peers(nodes.addresses())
        await first.until_event("up", 2, 77)
        await second.until_event("up", 1)
        assert not one.ended_by_peer(2)
        assert one.send(2, heartbeat(1))
        one.flush()
        await second.until_messages(1)

    run_with_nodes(whole)


def test_a_peer_that_dials_this_node_is_dialled_without_a_pause() -> None:
    async def whole(nodes: Nodes) -> None:
        port = free_ports(1)[0]
        one, first = await nodes.start(1, config=peer_config(reconnect_ms_max=60_000))
        one.set_peers({2: f"127.0.0.1:{port}"})
        callers = []
        for attempts in range(1, 12):  # After that the pause is at least ten seconds.
            await first.until(lambda: one.status()[2].dial_errors >= attempts)  # noqa: B023
            callers.append(await raw_peer(one.port, node_id=2, to=1))
        before = one.status()[2].dial_attempts
        two, _ = await nodes.start(2, listen=f"127.0.0.1:{port}")
        two.set_peers(nodes.addresses())
        await first.until_event("up", 2)
        # The attempt after the last caller may have begun later.
        assert one.status()[2].dial_attempts <= before + 2
        for caller in callers:
            await caller.until_closed()

    run_with_nodes(whole)


def test_a_refused_connection_is_reported() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        one.set_peers({2: f"127.0.0.1:{free_ports(1)[0]}", 3: f"localhost:{free_ports(1)[0]}"})
        await first.until_event("dial refused", 2)
        await first.until_event("dial refused", 3)
        await first.until(lambda: one.status()[2].dial_attempts >= 3)
        assert not one.ended_by_peer(2), "there never was a link"

    run_with_nodes(whole)


def test_an_unknown_host_name_is_a_failed_attempt(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")

    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        one.set_peers({2: "no-such-host.invalid:7101", 3: f"127.0.0.1:{free_ports(1)[0]}"})
        async with asyncio.timeout(PATIENCE_S):
            while not one.status()[2].dial_errors:
                first.events.clear()
                await first.until_event("dial refused", 3)  # This event repeats, so the test can wait for it.
        assert ("dial refused", 2) not in first.kinds()
        assert "cannot connect to node 2 at no-such-host.invalid:7101" in caplog.text

    run_with_nodes(whole)


@pytest.mark.parametrize(("sent", "level"), [(b"", "INFO"), (b"GET / HTTP/1.1\r\n\r\n" * 9, "WARNING")])
def test_a_caller_that_only_hangs_up_is_no_warning(
    caplog: pytest.LogCaptureFixture, sent: bytes, level: str
) -> None:
    caplog.set_level("INFO")

    async def whole(nodes: Nodes) -> None:
        network, _ = await nodes.start(1)
        reader, writer = await asyncio.open_connection("127.0.0.1", network.port)
        writer.write(sent)
        writer.write_eof()
        await reader.read()
        writer.close()
        assert [each.levelname for each in caplog.records if "to the peer port" in each.message] == [level]

    run_with_nodes(whole)


def test_a_refusal_is_sent_to_the_peer_and_logged_on_both_sides(caplog: pytest.LogCaptureFixture) -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, second = await nodes.start(2)
        second.refusals[1] = "its data directory is another one"
        one.set_peers(nodes.addresses())
        two.set_peers(nodes.addresses())
        # Node 2 refuses node 1 on both links: as acceptor, and as dialer after the Welcome.
        await first.until(lambda: first.events.count(("refused", 2, second.refusals[1], False)) >= 4)
        assert "up" not in {event[0] for event in first.events + second.events}
        assert not one.send(2, heartbeat(1)) and not two.send(1, heartbeat(2))
        assert one.status()[2].refusal == second.refusals[1]
        refused = [text for text in caplog.messages if second.refusals[1] in text]
        assert (
            len([text for text in refused if text.startswith("node 2 at") and "refuses this node" in text])
            == 2
        )
        assert len([text for text in refused if text.startswith("refused a node at 127.0.0.1")]) == 1
        assert len([text for text in refused if text.startswith("this node refuses node 1 at")]) == 1

        # The operator has corrected the problem.
        del second.refusals[1]
        await first.until_event("up", 2)
        await second.until_event("up", 1)
        assert one.status()[2].refusal == ""

    run_with_nodes(whole)


@pytest.mark.parametrize(
    ("cluster_id", "secret", "text"),
    [
        ("other", SECRET, "cluster 'other'"),
        ("test", b"guess", "cluster secret"),
        ("test", None, "cluster secret"),
    ],
)
def test_nodes_with_another_cluster_id_or_secret_are_refused(
    cluster_id: str, secret: bytes | None, text: str
) -> None:
    async def whole(nodes: Nodes) -> None:
        await nodes.start(1, secret=SECRET)
        await nodes.start(2, secret=SECRET)
        await nodes.connect_all()
        stray, owner = await nodes.start(3, secret=secret, cluster_id=cluster_id)
        stray.set_peers(nodes.addresses())
        await owner.until(
            lambda: {(kind, peer) for kind, peer in owner.kinds()} >= {("refused", 1), ("refused", 2)}
        )
        assert all(text in event[2] for event in owner.events)
        assert 3 not in nodes.networks[1].status()

    run_with_nodes(whole)


@pytest.mark.parametrize(
    ("cluster_id", "secrets", "cause"),
    [
        ("test", (SECRET, b"another secret"), "secret"),
        ("test", (SECRET, None), "secret"),
        ("other", (SECRET, SECRET), "cluster_id"),
        ("other", (None, None), "cluster_id"),
    ],
)
def test_both_nodes_know_why_they_cannot_connect(
    cluster_id: str, secrets: tuple[bytes | None, bytes | None], cause: str
) -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1, secret=secrets[0])
        two, second = await nodes.start(2, secret=secrets[1], cluster_id=cluster_id)
        for network in (one, two):
            network.set_peers(nodes.addresses())
        await first.until(lambda: one.status()[2].cause == cause)
        await second.until(lambda: two.status()[1].cause == cause)

    run_with_nodes(whole)


@pytest.mark.parametrize("cause", ["certificate_expired", "certificate_untrusted", "closed"])
def test_a_node_knows_what_is_wrong_with_the_certificate_of_a_peer(cause: str, tmp_path: Path) -> None:
    """With `closed`, the peer uses no TLS."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "authority")
    expired = authority.issue_cert("node", not_after=datetime(2001, 1, 1, tzinfo=UTC))
    bad = expired if cause == "certificate_expired" else trustme.CA().issue_cert("node")

    async def whole(nodes: Nodes) -> None:
        for node_id, issued in ((1, authority.issue_cert("node")), (2, bad)):
            path = tmp_path / str(node_id)
            issued.private_key_and_cert_chain_pem.write_to_path(path)
            files = TlsConfig(certificate_file=str(path), ca_file=str(tmp_path / "authority"))
            mode = "off" if (node_id, cause) == (2, "closed") else "required"
            await nodes.start(node_id, config=peer_config(tls=mode), certificates=Certificates(files))
        one, two = nodes.networks.values()
        for network in (one, two):
            network.set_peers(nodes.addresses())
        seen_by_peer = "closed" if cause == "closed" else "certificate_refused"
        while (one.status()[2].cause, two.status()[1].cause) != (cause, seen_by_peer):
            await turns()

    run_with_nodes(whole)


def test_another_node_than_expected_at_an_address_is_refused() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, _ = await nodes.start(2)
        one.set_peers({3: f"127.0.0.1:{two.port}", 4: f"127.0.0.1:{one.port}"})
        await first.until_event(
            "refused", 3, "node 2 answers at the address of node 3. Check cluster.members"
        )
        await first.until_event(
            "refused", 4, "node 1 answers at the address of node 4. Check cluster.members"
        )

    run_with_nodes(whole)


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        b"*1\r\n$4\r\nPING\r\n",
        random.Random(1).randbytes(100_000),
        b"respraft" + b"\0" * 100,
        struct.pack("<8sI", b"respraft", 1) + b"\xff" * 1000,
        struct.pack("<8sI", b"respraft", 1) + encode_frame(MESSAGE, codec().encode(heartbeat(1))),
    ],
)
def test_invalid_bytes_close_only_the_connection_on_which_they_arrive(garbage: bytes) -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, second = await nodes.start(2)
        await nodes.connect_all()
        connection = await RawConnection.open(two.port)
        connection.writer.write(garbage)
        await connection.until_closed()
        assert one.send(2, heartbeat(1)) and two.send(1, heartbeat(2))
        one.flush()
        two.flush()
        await first.until_messages(1)
        await second.until_messages(1)
        assert first.kinds() == [("up", 2)] and second.kinds() == [("up", 1)]

    run_with_nodes(whole)


def test_a_connection_without_a_handshake_is_closed() -> None:
    async def whole(nodes: Nodes) -> None:
        one, _ = await nodes.start(1, config=peer_config(handshake_timeout_ms=20))
        connection = await RawConnection.open(one.port)
        assert await connection.until_closed() == b""

    run_with_nodes(whole)


def test_a_peer_that_does_not_answer_is_dialled_again() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1, config=peer_config(handshake_timeout_ms=20, reconnect_ms_max=10))
        accepted = asyncio.Queue[asyncio.StreamWriter]()
        silent = await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", 0)
        one.set_peers({2: f"127.0.0.1:{silent.sockets[0].getsockname()[1]}"})
        async with asyncio.timeout(PATIENCE_S):
            for _ in range(3):
                (await accepted.get()).close()
        assert one.status()[2].dial_errors >= 2
        assert first.events == []
        silent.close()

    run_with_nodes(whole)


def test_the_number_of_connections_in_their_handshake_is_limited() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1, config=peer_config(handshake_timeout_ms=60_000))
        connections = [await RawConnection.open(one.port) for _ in range(shares().strangers + 5)]
        assert (
            await asyncio.gather(*(connection.until_closed() for connection in connections[:5])) == [b""] * 5
        )
        two, second = await nodes.start(2)
        two.set_peers(nodes.addresses())
        await second.until_event("up", 1)
        for connection in connections:
            connection.writer.close()
        assert first.events == []

    run_with_nodes(whole)


def test_a_newer_link_replaces_the_older_one() -> None:
    async def whole(nodes: Nodes) -> None:
        two, second = await nodes.start(2)
        older = await raw_peer(two.port)
        older.writer.write(encode_frame(MESSAGE, codec().encode(heartbeat(1, 1))))
        await second.until_messages(1)
        newer = await raw_peer(two.port)
        assert await older.until_closed() == b""
        newer.writer.write(encode_frame(MESSAGE, codec().encode(heartbeat(1, 2))))
        await second.until_messages(2)
        assert [message for _, _, message in second.messages] == [heartbeat(1, 1), heartbeat(1, 2)]
        assert two.status()[1].accepted
        newer.writer.close()
        await newer.writer.wait_closed()

    run_with_nodes(whole)


def test_a_message_with_another_sender_ends_the_link(caplog: pytest.LogCaptureFixture) -> None:
    async def whole(nodes: Nodes) -> None:
        two, second = await nodes.start(2)
        liar = await raw_peer(two.port)
        liar.writer.write(encode_frame(MESSAGE, codec().encode(heartbeat(3))))
        await liar.until_closed()
        assert second.messages == []
        assert "message from node 3 on a link of node 1" in caplog.text

    caplog.set_level("DEBUG", "respraft.peer")
    run_with_nodes(whole)


def test_peers_can_be_added_removed_and_moved() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, _ = await nodes.start(2)
        await nodes.start(3)
        await nodes.connect_all()

        one.set_peers({2: f"127.0.0.1:{two.port}"})
        await first.until_event("down", 3, False)
        assert not one.send(3, heartbeat(1))
        assert not one.status()[3].connected and one.status()[3].address == ""
        assert ("down", 2) not in first.kinds()

        first.events.clear()
        one.set_peers({2: f"localhost:{two.port}", 3: f"127.0.0.1:{nodes.networks[3].port}"})
        await first.until_event("up", 2)
        await first.until_event("up", 3)
        assert first.events.index(("down", 2, False)) < first.kinds().index(("up", 2))

    run_with_nodes(whole)


def test_a_node_with_a_new_address_replaces_its_links() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, second = await nodes.start(2)
        await nodes.connect_all()
        assert {each.address for each in second.checked} == {""}

        first.address = "here:1"
        first.events.clear()
        one.set_peers(nodes.addresses())
        await first.until_event("down", 2, False)
        await first.until_event("up", 2)
        assert second.checked[-1].address == "here:1"
        # Node 1 has told its new address. Further calls do not replace links, neither here nor on node 2.
        attempts = one.status()[2].dial_attempts
        one.set_peers(nodes.addresses())
        two.set_peers(nodes.addresses())
        assert one.send(2, heartbeat(1)) and two.send(1, heartbeat(2))
        one.flush()
        two.flush()
        await first.until_messages(1)
        await second.until_messages(1)
        assert one.status()[2].dial_attempts == attempts

    run_with_nodes(whole)


def test_a_node_replaces_its_links_if_the_address_it_has_told_is_wrong() -> None:
    """The log entry with the new address of node 1 was replaced. So node 2 must use the old address again."""

    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        _, second = await nodes.start(2)
        first.address = "new:1"
        await nodes.connect_all()
        first.address = "old:1"
        one.set_peers(nodes.addresses())
        await second.until(lambda: second.checked[-1].address == "old:1")

    run_with_nodes(whole)


def test_a_link_in_its_handshake_is_replaced_as_well() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        _, second = await nodes.start(2)
        addresses = nodes.addresses()
        one.set_peers(addresses)
        await second.until(lambda: bool(second.checked))  # Node 2 has sent its Welcome.
        first.address = "here:1"
        one.set_peers(addresses)
        await second.until(lambda: second.checked[-1].address == "here:1")

    run_with_nodes(whole)


def test_existing_links_are_checked_again_when_the_peers_change() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        two, second = await nodes.start(2)
        await nodes.connect_all()
        first.refusals[2] = "you were removed"
        one.set_peers({})
        await second.until_event("refused", 1, "you were removed")
        await second.until_event("down", 1)
        await first.until_event("down", 2)
        assert not two.send(1, heartbeat(2))

    run_with_nodes(whole)


def test_messages_that_were_sent_before_closing_arrive() -> None:
    async def whole(nodes: Nodes) -> None:
        one, first = await nodes.start(1)
        _, second = await nodes.start(2)
        await nodes.connect_all()
        events = list(first.events)
        assert one.send(2, heartbeat(1))
        await nodes.stop(1)
        await second.until_messages(1)
        await second.until_event("down", 1, True)
        assert first.events == events, "the receiver gets no more events"

    run_with_nodes(whole)


def test_a_network_can_be_closed_while_it_is_dialling() -> None:
    async def whole(nodes: Nodes) -> None:
        one, _ = await nodes.start(1)
        silent = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
        one.set_peers(
            {
                2: f"127.0.0.1:{silent.sockets[0].getsockname()[1]}",
                3: "192.0.2.1:7101",  # Reserved for documentation, so it does not answer.
                4: "no-such-host.invalid:7101",
                5: f"127.0.0.1:{free_ports(1)[0]}",
            }
        )
        await nodes.stop(1)
        assert asyncio.all_tasks() == {asyncio.current_task()}
        silent.close()

    run_with_nodes(whole)


def test_start_fails_if_the_address_is_in_use() -> None:
    async def whole(nodes: Nodes) -> None:
        one, _ = await nodes.start(1)
        with pytest.raises(OSError, match=r"address already in use"):
            await nodes.start(2, listen=f"127.0.0.1:{one.port}")

    run_with_nodes(whole)
