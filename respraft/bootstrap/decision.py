"""Decides whether a node may *run*, must *found* or *join* a cluster, *wait*, or *refuse* to start. No I/O.

    a server whose directory            and that hears                         does
    is empty                            nothing, with `cluster.init`           found
    is empty, or was repaired           a member that knows a leader           join
    is empty, first of cluster.members  only empty nodes, and ever has         found
    is empty, and awaits its INIT       a cluster that lists its address       yield
    is empty                            anything else                          wait
    has a member                        another process with its id            refuse
    has a lone founder                  a cluster that lists its address       yield
    has a new lone founder              nothing yet from former peers          wait
    has a lone founder without a write  a working cluster at `cluster.join`    join, as an empty node
    has a lone founder without a write  anything else there, but for itself    wait
    has the only member                 a voter of its cluster that it lacks   yield: it is an old copy
    has other members                   no answer yet, and no running quorum   wait, for a moment
    has other members                   that one was recovered before the run  refuse its clients
    has a member                        anything else                          run, and report rivals
    has yielded, and has no write                                              join, as a new member
    has yielded, and has writes                                                refuse
    was removed                         with `cluster.rejoin_after_removal`    join, as a new member

**Only a lone founder yields to another cluster.** A node that has lost its disk cannot know that it was a
member. Any other node has data that somebody has chosen: a majority of leftovers must not displace it.

**The old site does not resume.** Whoever has recovered a member took its cluster for lost. If a quorum has
kept running since, that was a mistake, which must not stop production. Otherwise the cluster has come back
beside its successor. A copy that was recovered at other addresses is no successor.

**Silence is no consent.** A new lone founder serves only when former peers would have dialled it. One that is
told to join, and has no write, waits as an empty node does. But others may join it, so that nodes which name
each other get one cluster.

**No second cluster.** The listed node that would form one never does so after it has seen a node with data,
because that node may be away at the next look. It also waits while only some addresses of a name answer: the
others may be pods that check their logs, or are cut off. `restore` and `recover` found none beside a quorum.
"""

import enum
from collections.abc import Container, Iterable, Iterator
from typing import Final

import msgspec

from respraft.bootstrap.facts import Answer, Disk, Heard, Lack, Program, Run, Settings, Successor
from respraft.peer.interface import Caller
from respraft.raft.configuration import Member, Recovery
from respraft.raft.message import NOBODY, NodeId
from respraft.shell import shell_words
from respraft.storage.files import File
from respraft.storage.rejoin import Yielded

PROOF_S: Final = 9.0
"""A new founder that was dialled waits so much longer for the caller's members: three looks (`guard.py`).
For a trusted caller, it waits as long as that one dials."""

YOUNG: Final = "has started on an empty disk, and waits in case former peers dial it (cluster.init_wait)"

ASKING_S: Final = 2.0
"""How long a node that starts waits for silent members. It waits twice as long for a node that refuses it."""

ASKING: Final = "has just started, and asks its members whether one of them was recovered"

_SAME_FLAGS: Final = "with the node's flags or --config FILE"


class Act(enum.Enum):
    RUN = enum.auto()
    FOUND = enum.auto()
    JOIN = enum.auto()
    WAIT = enum.auto()
    REFUSE = enum.auto()


class Decision(msgspec.Struct, frozen=True):
    act: Act
    reason: str = ""
    """For the operator. With FOUND and RUN, it is a warning."""
    member: Answer | None = None
    """With JOIN: whom to ask for a place."""
    sets_aside: bool = False
    """With JOIN: the node gives its data up first."""
    yields: Yielded | None = None
    """With WAIT: the node stops serving, and stores this. Only then can it tell whether it has a write."""
    rivals: tuple[NodeId, ...] = ()
    """With RUN: the nodes of another cluster that takes addresses of this one for its own."""
    unjoined: str = ""
    """With RUN: the address in `cluster.join` at which another cluster works."""
    is_young: bool = False
    """With WAIT: former peers may still dial. The node adds no member, because it could not yield then."""
    is_asking: bool = False
    """For RESUME: the node still waits for its members."""
    seeks: tuple[int, ...] | None = None
    """Not None: a lone founder wants to join. These are the origins of the clusters at `cluster.join`."""


def decide(program: Program, disk: Disk, settings: Settings, heard: Heard) -> Decision:
    """Return what a program does with a data directory now."""
    match program:
        case Program.SERVER:
            return _serve(disk, settings, heard)
        case Program.RESUME:
            return _resume(disk, heard.run)
        case Program.RESTORE:
            return _found_anew(disk, heard)
        case Program.RECOVER:
            obstacle = _obstacle_to_recovery(disk)
            return Decision(Act.REFUSE, obstacle) if obstacle else _found_anew(disk, heard)
        case Program.REPAIR:
            return _repair(disk, settings)


# -- A server ----------------------------------------------------------------------------------------


def _serve(disk: Disk, settings: Settings, heard: Heard) -> Decision:
    if disk.yielded is not None:
        if disk.has_writes:
            return Decision(Act.REFUSE, _after_yielding(disk.yielded))
        return Decision(
            Act.JOIN, f"{disk.yielded.reason}. It has taken no write, so it joins there", sets_aside=True
        )
    if twin := _twin(disk, heard):
        return Decision(Act.REFUSE, twin)
    if disk.is_removed:
        if not settings.rejoins_after_removal:
            return Decision(Act.REFUSE, f"node {disk.node_id} was removed from its cluster")
        # Only for a cluster that works. Otherwise this data may be the best that is left.
        return msgspec.structs.replace(_join(disk, settings, heard), sets_aside=True)
    if disk.is_listed or disk.is_alone:
        return _run(disk, settings, heard)
    if settings.contacts:
        return _join(disk, settings, heard)
    # A node that has crashed while it founded a cluster has the id that it has given itself.
    is_new = disk.is_untouched and not disk.is_repaired and disk.node_id in (NOBODY, settings.node_id or 1)
    for answer in heard.answers if is_new and settings.awaits_init else ():
        if claimed := _claimed(settings, answer, "this node has an empty data directory"):
            return claimed
    return Decision(Act.FOUND if is_new and settings.init else Act.WAIT)


def _resume(disk: Disk, run: Run) -> Decision:
    """REFUSE is for clients only. The node keeps running."""
    is_asking = (
        bool(run.unheard) and not run.meets_quorum and run.waited_s < ASKING_S * (1 + bool(run.strangers))
    )
    successor = run.successor
    if successor is None or run.age_s > successor.age_s:
        return Decision(Act.WAIT if is_asking else Act.RUN, is_asking=is_asking)
    if (is_asking or run.others_ask) and not run.is_refusing:
        return Decision(Act.WAIT, is_asking=is_asking)
    own = disk.configuration.member(disk.node_id) if disk.configuration is not None else None
    reason = (
        f"node {successor.member} was recovered into a new cluster, which has a node at {successor.address}. "
        "No quorum of this one has kept running since. So this node keeps its data, and serves no clients. "
        f"To rejoin, stop it, and run `respraft repair --rejoin` {_SAME_FLAGS}. To go on with this cluster "
        "instead, stop the new one, and run "
        f"`respraft member remove {shell_words(own.client if own else 'ADDRESS', successor.member)}`, or "
        "`respraft recover` if too few voters are left"
    )
    return Decision(Act.REFUSE, reason, is_asking=is_asking)


def successor_in(disk: Disk, member: Member, recoveries: Iterable[Recovery]) -> Successor | None:
    """Return the successor that the node at the address of a member belongs to, if any."""
    for each in recoveries:
        if each.origin == disk.origin and (each.member == member.id or each.is_at_home):
            return Successor(each.member, member.client, max(0, each.time_ms) / 1000)
    return None


def _twin(disk: Disk, heard: Heard) -> str:
    """Find another process with this node's id. A copy of an only member has no peer to refuse it."""
    if disk.is_untouched or not (heard.is_starting or disk.is_alone):
        return ""
    for answer in heard.answers:
        if not answer.members or _is_foreign(disk, answer) or answer.life == disk.life:
            continue
        own = answer.member(disk.node_id)  # The cluster may have grown since the copy was made.
        is_connected = heard.is_starting and disk.is_alone and own is not None and own.is_connected
        if answer.node_id == disk.node_id or is_connected:
            return (
                f"another process runs as node {disk.node_id} of cluster {disk.cluster_id!r}, says "
                f"{answer.address}. {disk.path} is a copy of its data directory, or the other way round, and "
                "both would accept writes. This process exits. To add a node, start it with an empty data "
                "directory. To move the node, stop the other process first"
            )
    return ""


def _run(disk: Disk, settings: Settings, heard: Heard) -> Decision:
    for answer in heard.answers:
        if not answer.members:
            continue
        if not _is_foreign(disk, answer):
            if _is_outgrown(disk, answer):
                reason = (
                    f"{disk.path} is an old copy, from when this node was the only member. Its cluster has "
                    f"grown since, says {answer.address}"
                )
                return Decision(Act.WAIT, yields=_yielded(answer, _listed_as(answer), reason, is_copy=True))
        elif disk.is_lone_founder and (
            claimed := _claimed(
                settings, answer, "this node has founded a cluster with an empty data directory"
            )
        ):
            return claimed
    if doubt := _doubt(disk, settings, heard):
        return doubt
    others = [each for each in _at_join(heard) if disk.is_alone and _is_foreign(disk, each)]
    unjoined = min(
        [each.address for each in others if takes_members(each) and each.seeks is None], default=""
    )
    warning = unjoined and (
        f"this node does not join the cluster at {unjoined}, because it is a cluster of its own, with data. "
        f"Both accept writes. To join, it needs an empty data directory in place of {disk.path}. To stay "
        "alone, remove cluster.join"
    )
    closed = [
        each.text for each in heard.silences if each.lack is Lack.CLOSED and each.contact.caller is None
    ]
    if disk.is_alone and closed and not warning:
        warning = (
            f"this node serves alone, and cannot tell whether cluster.join has another cluster: {min(closed)}"
        )
    return Decision(Act.RUN, warning, rivals=tuple(sorted({*_rivals(disk, heard)})), unjoined=unjoined)


def _claimed(settings: Settings, answer: Answer, state: str) -> Decision | None:
    """Yield if another cluster has a member at the address of this node."""
    listed_as = _listed_as(answer)
    if not listed_as or settings.cluster_id not in ("", answer.cluster_id):
        return None
    reason = (
        f"{state}, but cluster {answer.cluster_id!r} at {answer.address} has its node {listed_as} at this "
        "address"
    )
    return Decision(Act.WAIT, yields=_yielded(answer, listed_as, reason))


def _doubt(disk: Disk, settings: Settings, heard: Heard) -> Decision | None:
    """Return why a lone founder does not serve, although no cluster has claimed it."""
    if not disk.is_lone_founder:
        return None
    seeking = _seek(disk, settings, heard) if settings.joins and not disk.has_writes else None
    asked = {answer.contact.caller for answer in heard.answers}
    unasked = [each for each in heard.callers if each not in asked]
    if disk.is_founding and heard.listened_s < settings.dial_s + PROOF_S * bool(unasked):
        return Decision(Act.WAIT, YOUNG, is_young=True, seeks=seeking.seeks if seeking else None)
    if seeking is not None and seeking.sets_aside:
        return seeking
    trusted = [each for each in unasked if each.is_trusted and settings.cluster_id in ("", each.cluster_id)]
    if disk.is_founding and trusted:
        reason = (
            f"has started on an empty disk, and another cluster seeks its node {trusted[0].sought} at this "
            "address, but does not tell this node its members. Give this node the password or the secret of "
            "that cluster, and --join. To let it serve alone, remove that member there"
        )
        return Decision(Act.WAIT, reason, is_young=True, seeks=seeking.seeks if seeking else None)
    return seeking


def _seek(disk: Disk, settings: Settings, heard: Heard) -> Decision | None:
    """Decide for a lone founder with `cluster.join` and no write. None: that leads to its own cluster."""
    answers = _at_join(heard)
    others = [each for each in answers if each.members and _is_foreign(disk, each)]
    seeks = tuple(sorted({each.origin for each in others}))
    problems = {silence.text for silence in heard.silences}
    for other in others:
        if settings.cluster_id not in ("", other.cluster_id):
            problems.add(f"{other.address} has cluster {other.cluster_id!r}, which is not cluster.id")
        elif not takes_members(other):
            problems.add(f"{other.address} knows no leader")
        # Of two that name each other, only one may give its cluster up.
        elif other.seeks is None or (disk.origin in other.seeks and other.origin < disk.origin):
            reason = f"this node has taken no write, so it joins the cluster at {other.address}"
            return Decision(Act.JOIN, reason, member=other, sets_aside=True, seeks=seeks)
        else:
            problems.add(f"{other.address} waits to join a cluster, too")
    has_all = len(answers) >= settings.joins and not any(each.is_among_others for each in heard.silences)
    names_itself = has_all and any(each.life == disk.life for each in answers)
    if not others and (names_itself or settings.is_sole_member):
        return None
    return Decision(
        Act.WAIT,
        f"cannot join the cluster yet: {'; '.join(sorted(problems)) or 'no member answers'}. To let this "
        "node serve alone, start it without cluster.join",
        seeks=seeks,
    )


def _at_join(heard: Heard) -> list[Answer]:
    return [each for each in heard.answers if each.contact.caller is None and not each.contact.member]


def _is_foreign(disk: Disk, answer: Answer) -> bool:
    has_other_origin = answer.origin != disk.origin and 0 not in (answer.origin, disk.origin)
    return answer.cluster_id != disk.cluster_id or has_other_origin


def _listed_as(answer: Answer) -> NodeId:
    """Return the member that a trusted node has sought at this node's address, if it still has that member.

    That holds however the address is spelled. Equal addresses would prove nothing: each host has 127.0.0.1.
    """
    caller = answer.contact.caller
    if caller is None or not caller.is_trusted or answer.state == "refused":
        return NOBODY
    if caller.origin and (caller.cluster_id, caller.origin) != (answer.cluster_id, answer.origin):
        return NOBODY  # The caller has moved, and another cluster has its stored address.
    member = answer.member(caller.sought)
    # A node gets its vote only after a committed entry has added it.
    is_listed = member is not None and (answer.is_committed or member.voter)
    return caller.sought if is_listed and caller.sought != answer.node_id else NOBODY


def _is_outgrown(disk: Disk, answer: Answer) -> bool:
    """A node that is being added may have an entry that a crash has taken from the leader. A voter cannot."""
    own, other = disk.configuration, answer.member(answer.node_id)
    if own is None or not disk.is_alone or answer.origin != own.origin or other is None:
        return False
    return other.voter and other.id != disk.node_id and other.id not in own.removed_ids


def _yielded(answer: Answer, listed_as: NodeId, reason: str, *, is_copy: bool = False) -> Yielded:
    own = answer.member(listed_as)
    contacts = [answer.contact.client, *[each.client for each in answer.members if each is not own]]
    return Yielded(
        reason,
        NOBODY if is_copy else listed_as,
        own.peer if own else "",
        list(dict.fromkeys(filter(None, contacts))),
    )


def _after_yielding(yielded: Yielded) -> str:
    text = (
        f"{yielded.reason}. This node has taken writes, so it keeps its data, and serves no clients. To "
        "save the data, use `respraft backup --stale`. To join that cluster, stop this node, and run "
        f"`respraft repair --rejoin` {_SAME_FLAGS}"
    )
    if yielded.listed_as == NOBODY:
        return text
    remove = f"`respraft member remove {shell_words(yielded.contacts[0], yielded.listed_as)}`"
    return f"{text}. To go on alone, run {remove}, stop this node, and run `respraft recover` likewise"


def _rivals(disk: Disk, heard: Heard) -> Iterator[NodeId]:
    """Names need not be equal: a node that has founded a cluster or loaded a file has drawn one."""
    has_yielded = {answer.contact.member for answer in heard.answers if answer.state == "refused"}
    yield from (member for member in heard.objectors if member not in has_yielded)
    for caller in heard.callers:
        # Whoever is not trusted cannot be asked.
        may_be_rival = caller.cluster_id == disk.cluster_id or (disk.is_alone and not caller.is_trusted)
        if may_be_rival and caller.origin != disk.origin:
            yield caller.node_id
    for answer in heard.answers:
        if answer.members and answer.state != "refused" and _is_foreign(disk, answer):
            if answer.contact.member:
                yield answer.contact.member
            elif _listed_as(answer):
                yield answer.node_id


def _join(disk: Disk, settings: Settings, heard: Heard) -> Decision:
    members = [answer for answer in heard.answers if answer.members]
    # Beside another cluster, a lone founder has probably lost its disk. With a second member it would stay.
    members = [answer for answer in members if not answer.is_lone_founder] or members
    if members and members[0].is_lone_founder and disk.is_repaired and settings.contacts > 1:
        return Decision(
            Act.WAIT,
            f"only the node at {members[0].address} answers, and that has founded a new cluster, as after "
            "the loss of its disk. Start the other members. To join that node instead, start this one with "
            "an empty data directory and --join",
        )
    if (member := next(filter(takes_members, members), None)) is not None:
        return Decision(Act.JOIN, member=member)
    if members:
        return Decision(
            Act.WAIT,
            f"the node at {min(each.address for each in members)} has the data of a cluster, but knows no "
            "leader. Start the other members. If a majority has lost its data, run `respraft recover` on a "
            "survivor",
        )
    problems = {silence.text for silence in heard.silences}
    problems |= {f"{answer.address}: this node belongs to no cluster" for answer in heard.answers}
    text = f"no member of a cluster answers: {'; '.join(sorted(problems))}"
    if disk.has_seen_cluster:
        return Decision(
            Act.WAIT,
            f"{text}. One has answered before, so this node forms no new cluster. If all data is lost, "
            f"delete {disk.path}/{File.CLUSTER_SEEN} and restart this node",
        )
    if unheard := sorted(each.contact.client for each in heard.silences if each.is_among_others):
        return Decision(
            Act.WAIT, f"{text}. No cluster forms while {', '.join(unheard)} may have the data of one"
        )
    is_hung = any(each.lack is Lack.HUNG for each in heard.silences)
    return Decision(Act.FOUND if settings.can_form and not is_hung else Act.WAIT, text)


def is_sought(cluster_id: str, node_id: NodeId, listed: Container[NodeId], callers: Iterable[Caller]) -> bool:
    """Tell whether a running cluster has this empty node as a member. Then it forms none.

    A caller that `cluster.members` lists does not count: it may just have formed the cluster that this node
    waits for.
    """
    return any(
        (each.cluster_id, each.sought) == (cluster_id, node_id) and each.node_id not in listed
        for each in callers
    )


def takes_members(answer: Answer) -> bool:
    """Tell whether a node can add another one now."""
    return bool(answer.members and answer.leader_id and answer.state == "up")


# -- Restore, recover and repair ---------------------------------------------------------------------


def _found_anew(disk: Disk, heard: Heard) -> Decision:
    """WAIT is for a sign of life that may pass: a leader may just have ended, and a node may be starting."""
    serving = [each for each in heard.answers if each.members and each.state != "refused"]
    strangers = [
        each for each in serving if each.is_lone_founder or disk.cluster_id not in ("", each.cluster_id)
    ]
    answers = [each for each in serving if each not in strangers]
    for answer in answers:
        if answer.leader_id == answer.node_id != NOBODY:
            return _beside(
                Act.REFUSE,
                f"is running: its leader, node {answer.node_id}, answers at {answer.address}",
                is_proven=answer.is_committed,
            )
    running = {answer.node_id for answer in answers if answer.members}
    for answer in answers:
        voters = {each.id for each in answer.members if each.voter}
        if 2 * len(voters & running) > len(voters):
            places = ", ".join(sorted({each.address for each in answers}))
            return _beside(
                Act.REFUSE,
                f"is running: a quorum answers at {places}, and can elect a leader",
                is_proven=answer.is_committed,
            )
    for answer in answers:
        if answer.leader_id != NOBODY:
            return _beside(
                Act.WAIT,
                f"is running: {answer.address} follows the leader, node {answer.leader_id}",
                is_proven=answer.is_committed,
            )
    if stranger := next((each for each in strangers if each.leader_id or each.is_lone_founder), None):
        return _beside(
            Act.REFUSE,
            f"is running at {stranger.address}, but it was founded without this data. If its nodes have "
            "lost their disks, do not repair this one: stop them, and try again",
        )
    if closed := [each.text for each in heard.silences if each.lack is Lack.CLOSED]:
        return _beside(Act.WAIT, f"may be running: {min(closed)}")
    silent = sorted({each.contact.client for each in heard.silences if each.lack is not Lack.STOPPED} - {""})
    warning = f"no answer from {', '.join(silent)}. Make sure that no old node comes back there"
    return Decision(Act.FOUND, warning if silent else "")


def _beside(act: Act, sign: str, *, is_proven: bool = True) -> Decision:
    """Without committed members, that cluster may still need the data of this node."""
    remedy = (
        "To bring it back into the running cluster, use `respraft repair --rejoin`"
        if is_proven
        else "A change of the members is not committed, so keep its data, and start it with `respraft server`"
    )
    return Decision(
        act,
        f"the cluster {sign}. This node would start a second cluster, and both would accept writes. "
        f"{remedy}. To replace that cluster, stop all nodes first. --even-if-running skips this check. "
        "Nothing was changed",
    )


def _obstacle_to_recovery(disk: Disk) -> str:
    if disk.configuration is None:
        return f"the node in {disk.path} belongs to no cluster yet"
    if disk.node_id in disk.configuration.removed_ids:  # A recovery would commit that entry.
        return f"node {disk.node_id} was removed from its cluster. Recover a member, or restore a backup"
    # `skip` needs a recovery if the log has a move, also in a group of one node.
    if disk.is_alone and not disk.has_moves and disk.yielded is None:
        return f"node {disk.node_id} is the only member of its cluster. Start it with `respraft server`"
    return ""


def _repair(disk: Disk, settings: Settings) -> Decision:
    """If another copy is lost at the same time, intact data may be the only copy of some writes."""
    if disk.is_intact and not (settings.insists or disk.is_repaired or disk.yielded):
        return Decision(
            Act.REFUSE,
            f"the data in {disk.path} is intact: start this node with `respraft server`. To replace the data "
            "nevertheless, add --even-if-whole",
        )
    if not settings.contacts:
        return Decision(
            Act.REFUSE,
            "no other member of the cluster is known: neither cluster.members in the configuration nor the "
            "old data names one. Name a running member with --contact HOST:PORT, where it serves clients",
        )
    return Decision(Act.JOIN, sets_aside=True)
