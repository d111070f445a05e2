"""The handshake between two nodes, without sockets: which peers are refused, and what they learn."""

import struct
from collections.abc import Callable
from typing import Any, Final

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.peer.codec import HANDSHAKE, MESSAGE, PeerProtocolError, encode_frame
from respraft.peer.handshake import (
    NOT_WELCOME,
    PROTOCOL_VERSION,
    REMOVED,
    WRONG_CLUSTER,
    WRONG_NODE,
    WRONG_SECRET,
    WRONG_VERSION,
    Accepting,
    Dialing,
    Handshake,
    Refusal,
    decode_refused,
    encode_refused,
)
from respraft.peer.interface import Introduction, Objection
from tests.unit.peer.support import SECRET, introduction


def welcome_all(_peer: Introduction) -> Objection | None:
    return None


def dialing(
    own: Introduction | None = None,
    *,
    to: int = 2,
    check: Callable[[Introduction], Objection | None] = welcome_all,
    secret: bytes | None = None,
    nonce: bytes = b"d" * 32,
) -> Dialing:
    return Dialing(own=own or introduction(1), to=to, check=check, nonce=nonce, secret=secret)


def accepting(
    own: Introduction | None = None,
    *,
    check: Callable[[Introduction], Objection | None] = welcome_all,
    secret: bytes | None = None,
    nonce: bytes = b"a" * 32,
) -> Accepting:
    return Accepting(introduce=lambda: own or introduction(2), check=check, nonce=nonce, secret=secret)


def in_one_piece(side: Handshake, data: bytes) -> bytes:
    return side.feed(data)


def byte_by_byte(side: Handshake, data: bytes) -> bytes:
    return b"".join(side.feed(data[i : i + 1]) for i in range(len(data)))


def talk(
    dialer: Dialing, acceptor: Accepting, feed: Callable[[Handshake, bytes], bytes] = in_one_piece
) -> list[bytes]:
    """Pass bytes between both sides until the handshake ends. Return what the sides have sent in turn."""
    sent = [dialer.start()]
    listener: Handshake = acceptor
    while sent[-1]:
        sent.append(feed(listener, sent[-1]))
        listener = dialer if listener is acceptor else acceptor
    return sent


class LaterIntroduction(Introduction, frozen=True, array_like=True):
    """Has a field that this release does not know."""

    invented: int = 7


@pytest.mark.parametrize("secret", [None, SECRET])
def test_a_later_release_can_say_more_about_itself(secret: bytes | None) -> None:
    later = [
        LaterIntroduction(*msgspec.structs.astuple(introduction(node_id, level=3))) for node_id in (1, 2)
    ]
    for dialer, acceptor in (
        (dialing(later[0], secret=secret), accepting(secret=secret)),
        (dialing(secret=secret), accepting(later[1], secret=secret)),
    ):
        talk(dialer, acceptor)
        assert dialer.refusal is None
        assert dialer.peer is not None
        assert acceptor.peer is not None


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("feed", [in_one_piece, byte_by_byte])
def test_both_sides_learn_who_the_peer_is(
    secret: bytes | None, feed: Callable[[Handshake, bytes], bytes]
) -> None:
    one = introduction(1, incarnation=2**64 - 1, start_counter=7, empty=True)
    dialer, acceptor = dialing(one, secret=secret), accepting(secret=secret)
    talk(dialer, acceptor, feed)
    assert acceptor.peer == one
    assert dialer.peer == introduction(2)
    assert dialer.refusal is None and acceptor.refusal is None


def test_each_gatekeeper_is_asked_once() -> None:
    asked: list[Introduction] = []

    def check(peer: Introduction) -> Objection | None:
        asked.append(peer)
        return None

    talk(dialing(check=check), accepting(check=check))
    assert asked == [introduction(1), introduction(2)]


def objecting(text: str, *, removed: bool = False) -> Callable[[Introduction], Objection | None]:
    return lambda _peer: Objection(text, removed=removed)


REASONS: Final = pytest.mark.parametrize(
    ("own", "to", "check", "code", "text"),
    [
        (introduction(1, cluster_id="other"), 2, welcome_all, WRONG_CLUSTER, "cluster 'other'"),
        (introduction(1), 3, welcome_all, WRONG_NODE, "node 2 answers at the address of node 3"),
        (introduction(2), 2, welcome_all, WRONG_NODE, "two nodes have the id 2"),
        (introduction(0), 2, welcome_all, WRONG_NODE, "has no id"),
        (introduction(1), 2, objecting("its disk was lost"), NOT_WELCOME, "its disk was lost"),
        (introduction(1), 2, objecting("gone", removed=True), REMOVED, "gone"),
    ],
    ids=["cluster", "to", "twice", "nobody", "gate", "removed"],
)


def refused(dialer: Dialing, acceptor: Accepting) -> tuple[Refusal, Refusal, bytes]:
    """Return the reason on the acceptor's side, the reason on the dialer's side, and the acceptor's bytes."""
    sent = talk(dialer, acceptor)
    assert dialer.peer is None and acceptor.peer is None
    assert acceptor.refusal is not None and not acceptor.refusal.by_peer
    assert dialer.refusal is not None and dialer.refusal.by_peer
    return acceptor.refusal, dialer.refusal, b"".join(sent[1::2])


@REASONS
def test_a_peer_that_has_proved_the_secret_gets_the_reason_of_a_refusal(
    own: Introduction, to: int, check: Callable[[Introduction], Objection | None], code: str, text: str
) -> None:
    kept, told, _ = refused(dialing(own, to=to, secret=SECRET), accepting(check=check, secret=SECRET))
    assert kept.code == code and text in kept.text
    assert told == Refusal(code, kept.text, by_peer=True)


@REASONS
def test_without_a_secret_a_peer_that_knows_the_origin_gets_the_reason(
    own: Introduction, to: int, check: Callable[[Introduction], Objection | None], code: str, text: str
) -> None:
    known = msgspec.structs.replace(own, origin=77)
    kept, told, _ = refused(dialing(known, to=to), accepting(introduction(2, origin=77), check=check))
    assert kept.code == code and text in kept.text
    assert told == Refusal(code, kept.text, by_peer=True)


@REASONS
@pytest.mark.parametrize("secret", [None, SECRET])
def test_an_unknown_peer_learns_nothing_about_the_cluster(
    own: Introduction,
    to: int,
    check: Callable[[Introduction], Objection | None],
    code: str,
    text: str,
    secret: bytes | None,
) -> None:
    acceptor = accepting(introduction(2, origin=77), check=check, secret=secret)
    kept, told, answers = refused(dialing(own, to=to), acceptor)
    assert kept.code == (WRONG_SECRET if secret else code)
    assert told.code == (WRONG_SECRET if secret else NOT_WELCOME)
    # Another cluster gives another unknown peer the same answer, byte for byte.
    other = accepting(introduction(5, cluster_id="x", incarnation=1), check=objecting("x"), secret=secret)
    assert refused(dialing(introduction(9, cluster_id="y"), to=5), other)[2] == answers


def test_an_unknown_peer_at_the_address_of_a_member_learns_nothing() -> None:
    dialer, unknown_peer = dialing(check=objecting("its disk was lost")), accepting()
    sent = unknown_peer.feed(dialer.start())
    refusal = dialer.feed(unknown_peer.feed(dialer.feed(sent)))
    assert dialer.refusal == Refusal(NOT_WELCOME, "its disk was lost", by_peer=False)
    assert refusal == encode_refused(NOT_WELCOME, "")


@pytest.mark.parametrize(
    ("dialer", "acceptor", "text"),
    [
        (b"guess", SECRET, "another cluster secret"),
        (None, SECRET, "no cluster secret"),
        (SECRET, None, "has none"),
    ],
)
def test_nodes_with_different_secrets_refuse_each_other(
    dialer: bytes | None, acceptor: bytes | None, text: str
) -> None:
    kept, told, _ = refused(dialing(secret=dialer), accepting(secret=acceptor))
    assert kept.code == told.code == WRONG_SECRET
    assert text in kept.text
    assert "Set cluster.secret to the same text on every node" in told.text


def test_only_a_node_with_the_secret_can_tell_a_node_that_it_was_removed() -> None:
    # The impostor accepts any proof, and it has no secret for the digest of its refusal.
    dialer, impostor = (
        dialing(secret=SECRET),
        accepting(introduction(2, origin=77), check=objecting("gone", removed=True)),
    )
    answer = impostor.feed(dialer.start())
    dialer.feed(answer)
    without_secret = dialing(introduction(1, origin=77))
    without_secret.start()
    dialer.feed(impostor.feed(without_secret.feed(answer)))
    assert impostor.refusal is not None and impostor.refusal.code == REMOVED
    assert dialer.refusal is not None and dialer.refusal.code == NOT_WELCOME
    assert "gone" not in dialer.refusal.text


def test_the_dialer_can_refuse_the_acceptor_and_tells_it_the_reason() -> None:
    objection = Objection("its disk was lost")
    dialer, acceptor = dialing(check=lambda _: objection, secret=SECRET), accepting(secret=SECRET)
    sent = [dialer.start()]
    for side in (acceptor, dialer, acceptor, dialer):
        sent.append(side.feed(sent[-1]))
    assert dialer.refusal == Refusal(NOT_WELCOME, "its disk was lost", by_peer=False)
    assert acceptor.peer == introduction(1)  # The acceptor has accepted. It gets the refusal on the link.
    assert sent[-1] == encode_refused(NOT_WELCOME, "its disk was lost")
    assert decode_refused(sent[-1][13:]) == Refusal(NOT_WELCOME, "its disk was lost", by_peer=True)


@pytest.mark.parametrize(
    ("lie", "code"),
    [(introduction(3), WRONG_NODE), (introduction(2, cluster_id="other"), WRONG_CLUSTER)],
)
def test_the_dialer_checks_who_the_acceptor_is(lie: Introduction, code: str) -> None:
    def lie_from_now_on(_peer: Introduction) -> None:
        acceptor.own = lie

    dialer, acceptor = dialing(), accepting(check=lie_from_now_on)
    dialer.feed(acceptor.feed(dialer.feed(acceptor.feed(dialer.start()))))
    assert dialer.refusal is not None and dialer.refusal.code == code


def test_an_acceptor_without_the_secret_is_refused() -> None:
    # The impostor accepts any proof, and it uses another secret for its digest.
    dialer, acceptor = dialing(secret=SECRET), accepting(secret=b"another one")
    answer = acceptor.feed(dialer.start())
    dialer.feed(answer)
    impostor_proof = dialing(secret=b"another one")
    impostor_proof.start()
    dialer.feed(acceptor.feed(impostor_proof.feed(answer)))
    assert acceptor.peer is not None
    assert dialer.refusal is not None and dialer.refusal.code == WRONG_SECRET


def test_a_recorded_proof_is_refused() -> None:
    recorded = talk(dialing(secret=SECRET), accepting(secret=SECRET))
    again = accepting(secret=SECRET, nonce=b"b" * 32)
    again.feed(recorded[0])
    again.feed(recorded[2])
    assert again.peer is None
    assert again.refusal is not None and again.refusal.code == WRONG_SECRET


def test_a_changed_introduction_makes_the_proof_invalid() -> None:
    honest = talk(dialing(secret=SECRET), accepting(secret=SECRET))
    tampered = dialing(introduction(1, incarnation=666), secret=b"whatever")
    acceptor = accepting(secret=SECRET)
    acceptor.feed(tampered.start())
    acceptor.feed(honest[2])
    assert acceptor.refusal is not None and acceptor.refusal.code == WRONG_SECRET


def test_another_version_is_refused_on_both_sides() -> None:
    other = struct.pack("<8sI", b"respraft", PROTOCOL_VERSION + 1)
    acceptor = accepting()
    answer = acceptor.feed(other + b"messages of that version")
    assert acceptor.refusal is not None and acceptor.refusal.code == WRONG_VERSION
    assert f"version {PROTOCOL_VERSION + 1}" in acceptor.refusal.text
    assert answer.endswith(encode_refused(WRONG_VERSION, ""))

    dialer = dialing()
    dialer.feed(other + b"a refusal of that version")
    assert dialer.refusal is not None and dialer.refusal.by_peer
    assert dialer.refusal.code == WRONG_VERSION
    assert f"node 2 uses version {PROTOCOL_VERSION + 1}" in dialer.refusal.text


@pytest.mark.parametrize(
    "garbage", [b"GET / HTTP/1.1\r\n\r\n", b"*1\r\n$4\r\nPING\r\n", b"\0", b"resprafu...."]
)
@pytest.mark.parametrize("side", [dialing, accepting])
def test_other_protocols_get_no_answer(garbage: bytes, side: Callable[[], Handshake]) -> None:
    with pytest.raises(PeerProtocolError, match="not a respraft node"):
        side().feed(garbage)


def test_messages_in_the_wrong_order_are_refused() -> None:
    hello = dialing().start()
    twice = accepting()
    twice.feed(hello)
    with pytest.raises(PeerProtocolError, match="unexpected Hello"):
        twice.feed(hello[12:])

    recorded = talk(dialing(), accepting())
    with pytest.raises(PeerProtocolError, match="unexpected Proof"):
        accepting().feed(hello[:12] + recorded[2])
    with pytest.raises(PeerProtocolError, match="unexpected Welcome"):
        dialing().feed(hello[:12] + recorded[3])
    with pytest.raises(PeerProtocolError, match="unexpected Hello"):  # The dialer gets its own Hello back.
        dialing().feed(hello)
    with pytest.raises(PeerProtocolError, match=f"kind {MESSAGE}"):
        accepting().feed(hello[:12] + encode_frame(MESSAGE, b"too early"))


def test_the_dialer_may_send_nothing_before_the_welcome() -> None:
    acceptor = accepting()
    recorded = talk(dialing(), accepting())
    acceptor.feed(recorded[0])
    with pytest.raises(PeerProtocolError, match="unexpected frame"):
        acceptor.feed(recorded[2] + encode_frame(MESSAGE, b"too early"))


def test_the_text_of_a_refusal_has_no_control_characters() -> None:
    frame = encode_refused(NOT_WELCOME, "one\ntwo\x1b[31m" + "x" * 5000)
    refusal = decode_refused(frame[13:])
    assert refusal.text.startswith("one?two?[31mxxx")
    assert len(refusal.text) <= 1000


def test_after_the_handshake_only_a_refusal_is_accepted() -> None:
    hello = dialing().start()[12:]
    with pytest.raises(PeerProtocolError, match="unexpected Hello"):
        decode_refused(hello[13:])


@settings(max_examples=300)
@given(st.data())
def test_changed_bytes_raise_only_a_protocol_error(data: Any) -> None:
    recorded = talk(dialing(secret=SECRET), accepting(secret=SECRET))
    turn = data.draw(st.integers(0, 3))
    dialer, acceptor = dialing(secret=SECRET), accepting(secret=SECRET)
    sides: list[Handshake] = [acceptor, dialer, acceptor, dialer]
    dialer.start()
    for earlier in range(turn):
        sides[earlier].feed(recorded[earlier])
    broken = bytearray(recorded[turn])
    for _ in range(data.draw(st.integers(1, 3))):
        broken[data.draw(st.integers(0, len(broken) - 1))] ^= data.draw(st.integers(1, 255))
    try:
        sides[turn].feed(bytes(broken))
    except PeerProtocolError:
        return
    assert sides[turn].peer is None or bytes(broken) == recorded[turn]


@settings(max_examples=300)
@given(st.binary(max_size=100))
def test_a_valid_frame_with_garbage_inside_is_refused(body: bytes) -> None:
    acceptor = accepting()
    prologue = dialing().start()[:12]
    try:
        acceptor.feed(prologue + encode_frame(HANDSHAKE, body))
    except PeerProtocolError:
        return
    assert acceptor.peer is None


@pytest.mark.parametrize(
    ("dialer", "acceptor", "agree"),
    [
        (b"old", b"old\nnew", True),
        (b"old\nnew", b"new", True),
        (b"new\nold", b"old\nnew", True),
        (b"old", b"new", False),
        (b"old\nolder", b"new\nnewer", False),
    ],
)
def test_one_common_secret_is_enough(dialer: bytes, acceptor: bytes, agree: bool) -> None:
    one, two = dialing(secret=dialer), accepting(secret=acceptor)
    data = one.start()
    while data:
        data = one.feed(two.feed(data))
    assert (one.peer is not None, two.peer is not None) == (agree, agree)


SECRETS: Final[dict[str, dict[str, Any]]] = {
    "none": {"secret": None},
    "optional": {"secret": SECRET, "secret_optional": True},
    "required": {"secret": SECRET},
    "other": {"secret": b"another secret", "secret_optional": True},
}


@pytest.mark.parametrize("one", SECRETS)
@pytest.mark.parametrize("two", SECRETS)
@pytest.mark.parametrize("check", [welcome_all, objecting("gone", removed=True)], ids=["member", "removed"])
def test_an_optional_secret_admits_the_same_secret_and_none(
    one: str, two: str, check: Callable[[Introduction], Objection | None]
) -> None:
    dialer = Dialing(own=introduction(1, origin=7), to=2, check=welcome_all, nonce=b"d" * 32, **SECRETS[one])
    acceptor = Accepting(
        introduce=lambda: introduction(2, origin=7), check=check, nonce=b"a" * 32, **SECRETS[two]
    )
    talk(dialer, acceptor)
    codes = [side.refusal and side.refusal.code for side in (dialer, acceptor)]
    if {one, two} in ({"none", "required"}, {"other", "required"}, {"other", "optional"}):
        assert codes == [WRONG_SECRET] * 2
    elif check is welcome_all:
        assert (dialer.peer, acceptor.peer) == (acceptor.own, dialer.own)
        assert (dialer.secret_waived, acceptor.secret_waived) == (one != two == "none", two != one == "none")
    else:
        assert codes == [REMOVED] * 2
