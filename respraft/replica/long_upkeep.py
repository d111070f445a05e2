"""The leader proposes the writes that the state machine asks for (`Machine.long_upkeep`), one at a time."""

from typing import Final

from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.proposer import Proposer
from respraft.replica.state_machine import Machine

REST_MS_MAX: Final = 1000.0
"""Other writes wait for such a write. So the next one waits as long as it has taken, up to this."""


class LongUpkeep:
    """It is the client of these writes."""

    def __init__(self, machine: Machine, proposer: Proposer) -> None:
        self._machine = machine
        self._proposer = proposer
        self.is_waiting = False
        """For the answer to a write."""
        self._sent_ms = self._next_ms = 0.0

    def tick(self, now_ms: float) -> None:
        """Propose a write if one is due. This node leads."""
        due = None if self.is_waiting or now_ms < self._next_ms else self._machine.long_upkeep()
        if due is not None:
            database, command = due
            bundle = Bundle(self, database, [command], [], sum(map(len, command)))
            self._sent_ms = bundle.arrived_ms = now_ms
            self.is_waiting = self._proposer.submit(bundle, now_ms) is None

    def take_answer(self, answers: list[Answer], now_ms: float) -> list[Answer]:
        """Return the answers for other clients. Whatever its own one says, the state tells what is left."""
        others = [answer for answer in answers if answer.client is not self]
        if len(others) < len(answers):
            self.is_waiting = False
            self._next_ms = now_ms + min(now_ms - self._sent_ms, REST_MS_MAX)
        return others
