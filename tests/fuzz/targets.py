"""What the fuzzers run. Each target takes any bytes. It fails if it raises an exception.

requests   a client sends the bytes: they are parsed, and the commands run on a keyspace
frames     a peer sends the bytes: in frames with a right checksum, to a node of a cluster
notices    the server of a peer sends the bytes: to each part of the server that gets notices
rows       a disk holds the bytes: in the log, in the state, or in the argument of RESTORE
files      `respraft import` reads the bytes: as an RDB file, an AOF, a manifest, or a payload of any version
json       a client sends the bytes as a JSON value
paths      a client sends them as a JSON path
queries    a client sends them as a query of FT.SEARCH, or as the words of FT.CREATE
steps      a client sends them as an expression, or as the words of FT.AGGREGATE and FT.HYBRID
"""

import asyncio
import io
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from json import loads
from pathlib import Path
from struct import Struct
from typing import Any, Final, cast
from zlib import crc32

from msgspec import structs

from respraft.commands.registry import lookup
from respraft.engine.catalog.definition import Kind
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.rows.record import RECORDS, count_key, encode_counts, placed, prefix_of
from respraft.migration.commands import commands_of, divided
from respraft.monitoring.cluster_events import ClusterEvents
from respraft.monitoring.diagnosis import judge
from respraft.peer.codec import HANDSHAKE, Codec, FrameReader, PeerProtocolError, encode_frame
from respraft.peer.fragments import Reassembly
from respraft.peer.snapshot_transfer import CODEC
from respraft.raft.message import NodeId
from respraft.raft.violations import Violation
from respraft.rdb.aof import files_of_manifest, read_commands
from respraft.rdb.dump import seal
from respraft.rdb.file_reader import Entry, RdbReader
from respraft.rdb.primitives import BadValue
from respraft.rdb.values import decode_value
from respraft.rdb.versions import REDIS_8_8, VALKEY_9
from respraft.replica.message import BusMessage
from respraft.replica.payload import UnknownPayload, parse_foreign
from respraft.replica.status import ReplicaMessage
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, RESP3, encode
from respraft.resp.requests import RequestLimits, RequestParser
from respraft.server.commands.table import COMMANDS
from respraft.server.pubsub.remote_subscribers import RemoteSubscribers
from respraft.server.remote.commit_hints import CommitHints
from respraft.services.integrity.consistency_check import DIGEST_BYTES, ConsistencyCheck
from respraft.services.node_reports import Report, Reports
from respraft.services.wait_replicas import ReplicaWaits
from respraft.status.events import EventLog
from respraft.status.node_view import UP, NodeView
from respraft.storage import log_record
from respraft.storage.interface import StorageFailed
from respraft.storage.state_memory import MemoryStateStore
from tests.fixtures.messages import handshake
from tests.unit.commands.keyspace import Keyspace
from tests.unit.replica.cluster import Cluster, Sent
from tests.unit.server.commands.fakes import make_effects, member
from tests.unit.services.integrity.test_replaced_state import Standin

LIMITS: Final = RequestLimits(
    arguments_max=1000, bulk_bytes_max=1 << 16, inline_bytes_max=1 << 12, header_bytes_max=1 << 10
)
COMMANDS_MAX: Final = 100
"""Commands that one input runs at most."""

READS: Final = [
    line.split()
    for line in (
        b"GET key",
        b"DUMP key",
        b"OBJECT ENCODING key",
        b"LRANGE key 0 -1",
        b"SMEMBERS key",
        b"HGETALL key",
        b"ZRANGE key 0 -1 WITHSCORES",
        b"XRANGE key - +",
        b"XINFO STREAM key FULL",
    )
]
"""Commands that look at all of a value."""

NOTIFIED: Final = Cluster()
"""Its nodes get notices, which change nothing in a replica."""

FRAME_BYTES_MAX: Final = 1 << 16
DATABASES: Final = 16

_CHECKSUM: Final = Struct(">I")
_MESSAGES: Final[Codec[ReplicaMessage]] = Codec(ReplicaMessage)


def requests(data: bytes) -> None:
    """A client sends bytes. The commands are the same however the bytes are split, and none breaks a node."""
    whole, split = RequestParser(LIMITS), RequestParser(LIMITS)
    commands = whole.feed(data)
    pieces = [command for at in range(0, len(data), 7) for command in split.feed(data[at : at + 7])]
    assert commands == pieces and whole.error == split.error
    keyspace = Keyspace()
    for command in commands[:COMMANDS_MAX]:
        definition = COMMANDS.check(command)
        if not isinstance(definition, ReplyError) and definition.kind is not Kind.LOCAL:
            reply = keyspace.run(command)
            if isinstance(reply, ReplyError):
                assert not reply.text.startswith("internal error"), f"{command!r}: {reply}"
    keyspace.restart()


def frames(data: bytes) -> None:
    """A peer sends bytes: as they are, and as the body of each kind of frame."""
    with suppress(PeerProtocolError):
        FrameReader(FRAME_BYTES_MAX).feed(data)
    with suppress(PeerProtocolError):
        CODEC.decode(data)
    with suppress(PeerProtocolError):
        Reassembly(FRAME_BYTES_MAX).add(memoryview(data))
    dialer, acceptor = handshake()
    dialer.start()
    for side in (dialer, acceptor):
        with suppress(PeerProtocolError):
            side.feed(encode_frame(HANDSHAKE, data))
    with suppress(PeerProtocolError):
        _deliver(_MESSAGES.decode(data))


def notices(data: bytes) -> None:
    """A faulty member sends a notice. The parts of the server must be able to use what they keep of it."""
    asyncio.run(_take_bus_message(data))


async def _take_bus_message(data: bytes) -> None:
    standin = cast(Any, Standin(NOTIFIED.nodes[1], Path()))
    comparing = ConsistencyCheck(standin, send=_to_nobody, scan=lambda _: Future())
    copies = ReplicaWaits(
        asyncio.get_running_loop(), send=_to_nobody, applied_index=lambda: 7, guaranteed=lambda: 1
    )
    neighbours = RemoteSubscribers(
        send=_to_nobody, count=lambda *_: 0, names=lambda: iter(()), call_soon=lambda _call: None
    )
    reports = Reports(_to_nobody, applied_index=lambda: 7)
    events = ClusterEvents(EventLog(), _to_nobody)
    interests = CommitHints(
        make_effects(), send=_to_nobody, other_leader=lambda: 1, report_commit=lambda _: None
    )
    for receiver in (comparing, copies, interests, neighbours, reports, events):
        receiver.link_up(2)
        with suppress(ValueError):
            receiver.on_bus_message(2, data)
    comparing._computed(7, bytes(DIGEST_BYTES))
    comparing._computed(8, bytes(DIGEST_BYTES))
    neighbours.receivers(b"channel")
    events.last(1, (1, 2, 3))
    own = Report(NodeView(1, "", state=UP, leader=1))
    judge([report.node for report in reports.nodes(own, [member(1), member(2), member(3)], {})])
    reports.send(own)


def _to_nobody(_peer: NodeId, _data: bytes) -> None:
    """Lose a notice."""


def rows(data: bytes) -> None:
    """A disk or a client returns bytes that respraft has not written."""
    linked = bytes(4) + data  # A record of the log: its checksum, that of the previous record, and an entry.
    with suppress(log_record.RecordDamaged):
        log_record.decode_entry(_CHECKSUM.pack(crc32(linked)) + linked, 1)
    sealed = data + _CHECKSUM.pack(crc32(data))
    with suppress(log_record.RecordDamaged):
        log_record.decode_head(sealed)
    with suppress(log_record.RecordDamaged, log_record.UnknownFormat):
        log_record.decode_identity(sealed)
    with suppress(UnknownPayload):
        parse_foreign(data, DATABASES)
    with suppress(BadValue):
        decode_value(data, lambda _: None)
    for read in READS:
        with suppress(StorageFailed):  # The node then stops, and says why.
            _machine_with(data).read([(0, read)], 0, 0)


def files(data: bytes) -> None:
    """A file has any bytes. It is read or refused, and RESTORE takes or refuses it as a value."""
    with suppress(BadValue):
        for item in RdbReader(io.BytesIO(data)).items():
            if isinstance(item, Entry):
                deque(commands_of(item), 0)
    with suppress(BadValue):
        for args in read_commands(io.BytesIO(data), len(data)):
            deque(divided(args), 0)
    with suppress(BadValue):
        files_of_manifest(data)
    keyspace = Keyspace()
    keyspace.machine.use_level(4)
    for version in (REDIS_8_8, VALKEY_9):
        for command in ([b"RESTORE", b"key", b"0", seal(data, version), b"REPLACE"], [b"DUMP", b"key"]):
            reply = keyspace.run(command)
            assert not (isinstance(reply, ReplyError) and reply.text.startswith("internal error")), reply


def json(data: bytes) -> None:
    """What JSON.SET takes is JSON, and reads back as an equal value."""
    keyspace = _with_documents()
    if _answer(keyspace, b"JSON.SET", b"j", b"$", data) == OK:
        text = keyspace("JSON.GET j")
        assert loads(text, parse_int=float) == loads(data, parse_int=float)
        assert _answer(keyspace, b"JSON.SET", b"j", b"$", text) == OK and keyspace("JSON.GET j") == text
        _answer(keyspace, b"JSON.MERGE", b"j", b"$..*", data)


def paths(data: bytes) -> None:
    """A path is refused, or works in reads and writes."""
    keyspace = _with_documents()
    if not isinstance(_answer(keyspace, b"JSON.GET", b"j", data), ReplyError):
        for name, *rest in map(bytes.split, b"MERGE {},ARRAPPEND 1,NUMINCRBY 1,ARRPOP,SET 1,DEL".split(b",")):
            _answer(keyspace, b"JSON." + name, b"j", data, *rest)


def queries(data: bytes) -> None:
    """A query is refused, or has the same matches by the rows of the index as by its cells."""
    for keyspace in map(_with_documents, (4, 5)):
        for dialect in (b"1", b"2"):
            args = b"FT.SEARCH", b"i", data, b"DIALECT", dialect, b"PARAMS", b"4", b"v", b"ab", b"n", b"1"
            assert _answer(keyspace, *args) == _answer(keyspace, *args, b"INKEYS", b"2", b"j", b"k")
        _answer(keyspace, b"FT.CREATE", b"new", *data.split())
        _answer(keyspace, b"FT.INFO", b"new")


def steps(data: bytes) -> None:
    """Steps are refused, or give a reply."""
    keyspace, parameters = _with_documents(), (b"PARAMS", b"4", b"v", b"ab", b"n", b"1")
    _answer(
        keyspace, b"FT.AGGREGATE", b"i", b"one", b"APPLY", data, b"AS", b"x", b"FILTER", data, *parameters
    )
    _answer(keyspace, b"FT.AGGREGATE", b"i", b"*", *data.split(), *parameters)
    _answer(keyspace, *b"FT.HYBRID i SEARCH two VSIM @v $v".split(), *data.split(), *parameters)


def _with_documents(level: int = 5) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    vector = "VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2"
    point = "$.g AS g GEO" if level > 4 else ""
    keyspace(
        f"FT.CREATE i ON JSON SCHEMA $.t AS t TAG $..n AS n NUMERIC $.w AS w TEXT $.v AS v {vector} {point}"
    )
    keyspace("""JSON.SET j $ '{"t":["a","b c"],"n":1,"w":"one two","v":[1,2],"o":[{"n":2.5},null,[true]]}'""")
    keyspace("""JSON.SET k $ '{"t":"a","w":"two","g":"1,2"}'""")
    return keyspace


def _answer(keyspace: Keyspace, *args: bytes) -> Any:
    reply = keyspace.run(list(args))
    assert not keyspace.machine.meter.internal_errors, args
    encode(reply, RESP2), encode(reply, RESP3)
    return reply


TARGETS: Final[Mapping[str, Callable[[bytes], None]]] = {
    "requests": requests,
    "frames": frames,
    "notices": notices,
    "rows": rows,
    "files": files,
    "json": json,
    "paths": paths,
    "queries": queries,
    "steps": steps,
}


def _machine_with(record: bytes) -> KeyspaceMachine:
    """Return a keyspace with one key, whose record is damaged."""
    store = MemoryStateStore()
    store.write({prefix_of(RECORDS, 0) + placed(b"key"): record, count_key(0): encode_counts(1, 0)})
    return KeyspaceMachine(store, lookup=lookup)


def _deliver(message: ReplicaMessage) -> None:
    """Give a message to the leader and to a follower, each time as from the other one.

    Links check who has sent a message. The other nodes must not suffer from what the receiver does then.
    """
    if isinstance(message, BusMessage):
        return
    for place in (0, 1):
        cluster = Cluster()
        both = [cluster.leader(), cluster.followers()[0]]
        victim, sender = both[place], both[1 - place]
        cluster.lose = partial(_is_about, sender.id)  # It is faulty, so it takes no further part.
        with suppress(Violation):
            victim.replica.receive(sender.id, sender.incarnation, structs.replace(message, sender=sender.id))
        cluster.settle()


def _is_about(node_id: NodeId, sent: Sent) -> bool:
    return node_id in (sent.sender, sent.to)
