"""`restore` and `recover` found a cluster. They first ask whether the old one runs: both would grant locks.

Members that the answers name are asked, too. If a node tells no status, its peer port shows whether it runs.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from respraft.backup.new_cluster import configuration_in
from respraft.bootstrap.decision import Act, Decision, decide
from respraft.bootstrap.facts import (
    Answer,
    Contact,
    Disk,
    Heard,
    Lack,
    Program,
    Settings,
    Silence,
    is_at_home,
)
from respraft.bootstrap.inquiry import (
    Credentials,
    Inquiry,
    addresses_of,
    anonymous_handshake,
    usual_client,
)
from respraft.config import NO_ADDRESS, Config, ConfigError, parse_address
from respraft.net.certificates import certificates_of
from respraft.net.resolver import LookupFailed
from respraft.net.tls import ToPeers
from respraft.peer.handshake import FOR_IDENTIFICATION
from respraft.peer.identify import NodeNotFound, identify
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY
from respraft.storage.state_interface import StateStore

ANSWER_S: Final = 3.0
"""How long one port may take, with its DNS lookup."""

ELECTION_S_MAX: Final = 10.0
"""The longest wait for followers to notice that their leader is gone."""

RETRY_S: Final = 0.2


def refuse_if_running(
    configs: Iterable[Config],
    warn: Callable[[str], None],
    stored: Sequence[Member] = (),
    survivor: Disk | None = None,
) -> None:
    """Raise ConfigError if the other members of one of these nodes serve, or may do so.

    Args:
        configs: Of the nodes that would found clusters.
        warn: Prints a warning.
        stored: The members that the log or the backup has, if they count (`is_at_home`).
        survivor: The data directory, for `recover`.
    """

    async def ask_all() -> list[Decision]:
        return await asyncio.gather(*[_Survey(config, stored).decision(survivor) for config in configs])

    decisions = asyncio.run(ask_all())
    if sign := next((each.reason for each in decisions if each.act is not Act.FOUND), ""):
        raise ConfigError(sign)
    for warning in dict.fromkeys(each.reason for each in decisions if each.reason):
        warn(f"warning: {warning}")


def refuse_beside_members(
    config: Config, warn: Callable[[str], None], store: StateStore, later: Collection[str] = ()
) -> None:
    """Do the same for the members in the state of a backup, if the node takes the address of one of them.

    `later` has the peer addresses in other backups of that cluster, which may have grown since.
    """
    members = list(configuration_in(store).members)
    unknown = sorted({*later} - {each.peer for each in members})
    members += [Member(NOBODY, peer, usual_client(peer), 0, voter=True) for peer in unknown]
    if len(members) > 1 and is_at_home(config.announced, members):
        known = {*[each.peer for each in config.cluster.members], config.announced[0]}
        if others := [each for each in members if each.peer not in known]:
            refuse_if_running([config], warn, others)


class _Survey:
    """Asks the other members of one node."""

    def __init__(self, config: Config, stored: Sequence[Member]) -> None:
        self._config = config
        self._certificates = certificates_of(config)
        credentials = Credentials(config, self._certificates, config.cluster.secret.encode() or None)
        self._inquiry = Inquiry(lambda: credentials)
        self._listed = [Contact(each.client, each.peer) for each in config.cluster.members]
        self._listed += [Contact(each.client, each.peer) for each in stored]
        self._asked: set[Contact] = set()
        self._answers: list[Answer] = []
        self._silences: list[Silence] = []

    async def decision(self, survivor: Disk | None) -> Decision:
        """Ask until the answers are clear, or followers must have noticed a lost leader."""
        end_s = time.monotonic() + min(3 * self._config.raft.election_timeout_ms / 1000, ELECTION_S_MAX)
        program = Program.RESTORE if survivor is None else Program.RECOVER
        while True:
            self._asked, self._answers, self._silences = set(), [], []
            await asyncio.gather(
                *map(self._ask, self._listed), *map(self._ask_name, self._config.cluster.join)
            )
            decision = decide(program, survivor or Disk(), Settings(), Heard(self._answers, self._silences))
            if decision.act is not Act.WAIT or time.monotonic() >= end_s:
                return decision
            await asyncio.sleep(RETRY_S)

    async def _ask_name(self, name: str) -> None:
        """Ask each address of a name in `cluster.join`."""
        try:
            addresses = await asyncio.wait_for(addresses_of(name), ANSWER_S)
        except (LookupFailed, TimeoutError) as error:
            self._silences.append(Silence(Contact(name), Lack.UNREACHABLE, str(error)))
        else:
            await asyncio.gather(*[self._ask(Contact(each)) for each in addresses])

    async def _ask(self, contact: Contact) -> None:
        if contact in self._asked or contact.peer == self._config.announced[0]:
            return
        self._asked.add(contact)
        try:
            result = await asyncio.wait_for(self._inquiry.status(contact, ANSWER_S), ANSWER_S)
        except TimeoutError:
            result = Silence(contact, Lack.HUNG, "no answer")
        if isinstance(result, Answer):
            self._answers.append(result)
            if result.leader_id != result.node_id:
                await asyncio.gather(*[self._ask(Contact(each.client, each.peer)) for each in result.members])
        elif result.lack is not Lack.CLOSED and await self._answers_peers(contact.peer):
            self._silences.append(
                Silence(contact, Lack.CLOSED, f"a node answers at the peer port {contact.peer}")
            )
        else:
            self._silences.append(result)

    async def _answers_peers(self, address: str) -> bool:
        """Tell whether a node refuses a handshake there. That needs no secret."""
        if address == NO_ADDRESS:
            return False
        handshake = anonymous_handshake(FOR_IDENTIFICATION, secret=None)
        peer = self._config.peer
        tls = ToPeers(self._config, self._certificates)
        short = replace(peer, handshake_timeout_ms=int(ANSWER_S * 500))  # For connecting, and for the answer.
        with contextlib.suppress(NodeNotFound, TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                await identify(parse_address(address), handshake=handshake, config=short, tls=tls)
        return handshake.refusal is not None
