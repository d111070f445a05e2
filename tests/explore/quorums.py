"""Each quorum that returns commits a write, while the other nodes stay down.

The cases are exhaustive (`stages.py`). Each runs once, with the election timeouts that a seed draws.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, Entry, Term
from tests.explore.links import FAST, Network, Server
from tests.explore.outcome import Fault, Limit, Outcome
from tests.explore.stages import COMMON_INDEX, OLD_LEADER, Case, Stages

TICKS_MAX: Final = 200 * FAST.election_ticks
TICKS_WITHOUT_QUORUM: Final = 4 * FAST.election_ticks
"""Each voter campaigns at least twice in this time."""
WIPED_INCARNATION: Final = 999
WRITE: Final = b"write"


def check_cases(stages: Stages, cases: Sequence[Case], must_stop: Limit, seed: int = 0) -> Outcome:
    """Run the cases. Each counts as one state.

    Raises:
        Fault: A quorum commits nothing, a lost disk or a learner counts, or a node has raised an exception.
    """
    for count, case in enumerate(cases):
        if must_stop(count):
            return Outcome(count, is_complete=False)
        network = Network(list(_start(stages, case, seed)))
        try:
            if case.must_commit:
                assert _commits(network, TICKS_MAX), f"a quorum commits nothing in {TICKS_MAX} ticks"
            else:
                _commits(network, TICKS_WITHOUT_QUORUM)  # `Server.receive` checks what is counted.
            for server in network.servers:
                assert stages.voters.issuperset(server.core.quorum.voters), "a learner has a vote"
        except Exception as error:
            lines = [f"{type(error).__name__}: {error}", "These nodes return:"]
            lines += map(_describe_start, _start(stages, case, seed))
            lines += ["In the end:", *map(_describe_end, network.servers)]
            raise Fault("\n".join(lines)) from error
    return Outcome(len(cases), is_complete=True)


def _start(stages: Stages, case: Case, seed: int) -> Iterator[Server]:
    chance = f"{seed}/{case}"
    for node_id, last_index, commit_index in case.logs:
        member, disk = stages.members[node_id], stages.disk(last_index, commit_index)
        if node_id == case.wiped:
            listed = tuple(stages.members.values())
            yield Server(replace(member, incarnation=WIPED_INCARNATION), disk, chance, listed)
        elif node_id == OLD_LEADER and case.stale_index:
            yield Server(member, stages.stale_disk(case.stale_index, commit_index), chance)
        else:
            server = Server(member, disk, chance)
            if server.membership.joining:
                server.membership.contact({each.id: each.peer for each in stages.scene.first})
            yield server
    if stages.scene.stray:
        yield Server(stages.scene.stray, stages.stale_disk(case.stale_index, COMMON_INDEX), chance)


def _commits(network: Network, ticks: int) -> bool:
    """Give each leader a write. Return whether one is applied in time."""
    served: set[Term] = set()
    for _ in range(ticks):
        network.tick()
        for server in network.servers:
            if any(entry.payload == WRITE for entry in server.host.applied):
                return True
            if server.core.takes_proposals and server.core.term not in served:
                served.add(server.core.term)
                server.host.propose(WRITE)
    return False


def _describe_start(server: Server) -> str:
    member, disk = server.member, server.host.disk
    head = f"  n{member.id}#{member.incarnation} at {member.peer}, with commit index {disk.hard_state.commit}"
    return "\n      ".join([head, *map(_describe_entry, disk.log)])


def _describe_entry(entry: Entry) -> str:
    text = f"entry {entry.index}, term {entry.term}"
    if entry.kind != KIND_CONFIGURATION:
        return text
    configuration = Configuration.decode(entry.payload)
    joint = f" and {configuration.old_voters}" if configuration.old_voters else ""
    members = ", ".join(f"n{each.id}#{each.incarnation} at {each.peer}" for each in configuration.members)
    return f"{text}: voters {configuration.new_voters()}{joint} of {members}"


def _describe_end(server: Server) -> str:
    core = server.core
    lines = [
        f"  n{core.node_id}#{server.member.incarnation} is {core.role.name.lower()} in term {core.term}, "
        f"with commit index {core.commit_index} of {core.last_index}",
        f"dials {server.targets}, and reaches {sorted(server.links)}",
        *(f"has refused n{peer}: {text}" for peer, text in server.objections.items()),
    ]
    return "\n      ".join(lines)
