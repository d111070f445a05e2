"""Admission: which payloads a leader appends to its log.

The leader appends a batch only if it will be applied: it must be the next one of its session. To know that,
the leader has a session table that includes the entries which are not applied yet. If it does not append a
batch, it tells the proposer, because the proposer would only wait otherwise. A node can open a session only
for itself, and append batches only to its own session.

A new table is made for each term in which this node leads, from the applied state and the log entries after
it. The table stays correct, because only the leader of a term appends entries. The core appends
configurations by itself, so the table includes a new configuration before it checks a payload.

A leader whose disk is slow stops appending for a while. The other nodes can commit without this disk, so
nothing else would limit how many unwritten entries the leader holds in memory.
"""

from collections.abc import Callable, Iterable, Sequence

from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, KIND_NORMAL, Entry, Index, NodeId
from respraft.raft.quorum import ConfigurationHistory
from respraft.replica.payload import KIND_OPEN, has_commands, parse_header, read_header
from respraft.replica.session import SessionTable


class Admission:
    """The sessions as of the end of the leader's log."""

    def __init__(
        self, applied: SessionTable, tail: Iterable[Entry], configurations: ConfigurationHistory
    ) -> None:
        """Start from the applied state, and include the log entries after it.

        Args:
            applied: The session table of the applied state.
            tail: The log entries that are not applied yet.
            configurations: The configurations of the core, as of the end of the log.
        """
        self._table = applied.copy()
        self._configurations = configurations
        self._configured_at = configurations.index
        for entry in tail:
            if entry.kind == KIND_CONFIGURATION:
                self._table.retain(Configuration.decode(entry.payload).ids())
            if entry.kind != KIND_NORMAL or not entry.payload:
                continue
            kind, first, second = parse_header(entry.payload)
            if has_commands(kind):
                self._table.advance(first, second)
            elif kind == KIND_OPEN:
                self._table.open(first, second, entry.index)

    def append(
        self,
        payloads: Sequence[bytes],
        session: Index,
        sender: NodeId,
        propose: Callable[[bytes], Index],
        *,
        full: bool = False,
    ) -> tuple[int, int] | None:
        """Append each payload that is the next one of its session.

        Args:
            payloads: The payloads that `sender` has sent, in order. An empty list asks which sequence is
                expected.
            session: The session of these batches.
            sender: The node that they come from.
            propose: Appends a payload, or raises UnknownPayload.
            full: Append no batch, because too many entries wait for the disk. The proposer sends it again.

        Returns:
            None if all payloads were appended. Otherwise (offered, expected): the first sequence that was
            refused, and the sequence that is expected next. `offered` is 0 if `payloads` is empty.

        Raises:
            UnknownPayload: A payload cannot be read. The payloads before it were appended, the others were
            not.
        """
        self._follow_configuration()
        table = self._table
        offered = 0
        for payload in payloads:
            kind, first, second = read_header(payload)
            if kind == KIND_OPEN:
                if first == sender and table.takes(first, second):
                    table.open(first, second, propose(payload))
            elif not full and table.owns(sender, first) and table.is_next(first, second):
                propose(payload)
                table.advance(first, second)
            else:
                offered = offered or second
        if payloads and not offered:
            return None
        return offered, table.expected(sender, session)

    def expected(self, sender: NodeId, session: Index) -> int:
        """Return the next sequence of a session; 0 if this is not the sender's current session."""
        return self._table.expected(sender, session)

    def _follow_configuration(self) -> None:
        """Include a configuration that the core has appended since the last call."""
        configurations = self._configurations
        if configurations.index != self._configured_at:
            assert configurations.current is not None, "a configuration was appended"
            self._configured_at = configurations.index
            self._table.retain(configurations.current.ids())
