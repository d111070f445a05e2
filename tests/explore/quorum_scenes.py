"""The membership changes whose stages are tried.

Node 1 has led term 2, and the leader of term 3 makes the change. In a scene with a *stale* change, node 1 was
cut off after it had appended a change of its own. No other voter has got that entry.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias

from msgspec.structs import replace

from respraft.raft.configuration import Member
from respraft.raft.message import NodeId
from respraft.replica.membership.conf_change import Action, AddMember, DemoteMember

Members: TypeAlias = tuple[Member, ...]

NEW_HOST: Final = "127.0.1.1"
STALE_HOST: Final = "127.0.2.1"


@dataclass(frozen=True)
class QuorumScene:
    """A cluster and its changes. Each node runs at the last address that `changes` gives it."""

    first: Members
    changes: tuple[Members, ...]  # The wanted members, of one change after the other.
    stale: Members = ()  # The wanted members of the stale change.
    stray: Member | None = None  # The node that the stale change adds, if it has got that entry and runs.
    loses_disk: bool = False  # Each node in turn returns with an empty data directory.
    request: Action | None = None  # The only change is asked for in this way, and must give these members.


def _voters(*ids: NodeId) -> Members:
    return tuple(
        Member(each, f"127.0.0.{each}:7100", f"127.0.0.{each}:7000", each, voter=True) for each in ids
    )


def _moved(members: Members, node_id: NodeId, host: str = NEW_HOST) -> Members:
    return tuple(
        replace(each, peer=f"{host}:7100", client=f"{host}:7000") if each.id == node_id else each
        for each in members
    )


def _as_learner(members: Members, node_id: NodeId) -> Members:
    return tuple(replace(each, voter=False) if each.id == node_id else each for each in members)


def _in_other_directory(members: Members, node_id: NodeId) -> Members:
    return tuple(replace(each, incarnation=100 + each.id) if each.id == node_id else each for each in members)


_TWO, _THREE, _FOUR, _FIVE, _SIX = (_voters(*range(1, count + 1)) for count in range(2, 7))
_REPLACED, _FIVE_REPLACED = _voters(1, 2, 4), _voters(1, 2, 3, 4, 6)
_OTHER_FOUR = _in_other_directory(_FOUR, 4)
_OTHER_FOUR_ELSEWHERE = _moved(_OTHER_FOUR, 4, STALE_HOST)

_STALE_CHANGES: Final = {
    "removal": _voters(1, 3),
    "move": _moved(_THREE, 2, STALE_HOST),
    "own-move": _moved(_THREE, 1, STALE_HOST),
    "join": _FOUR,
    "join-elsewhere": _moved(_FOUR, 4, STALE_HOST),
    "reused-id": _OTHER_FOUR,
    "reused-id-elsewhere": _OTHER_FOUR_ELSEWHERE,
}

QUORUM_SCENES: Final = {
    "1-add": QuorumScene(_voters(1), (_TWO,)),
    "1-replace": QuorumScene(_voters(1), (_voters(2),)),
    "2-add": QuorumScene(_TWO, (_THREE,)),
    "2-remove": QuorumScene(_TWO, (_voters(2),)),
    "3-add": QuorumScene(_THREE, (_FOUR,)),
    "3-remove": QuorumScene(_THREE, (_TWO,)),
    "3-remove-two": QuorumScene(_THREE, (_voters(3),)),
    "3-replace": QuorumScene(_THREE, (_REPLACED,)),
    "3-move": QuorumScene(_THREE, (_moved(_THREE, 2),)),
    "3-add-learner": QuorumScene(_THREE, (_as_learner(_FOUR, 4),)),
    "3-remove-learner": QuorumScene(_as_learner(_FOUR, 4), (_THREE,)),
    "3-promote": QuorumScene(_as_learner(_FOUR, 4), (_FOUR,)),
    "3-demote": QuorumScene(_THREE, (_as_learner(_THREE, 3),), request=DemoteMember(3)),
    "3-demote-leader": QuorumScene(_THREE, (_as_learner(_THREE, 1),), request=DemoteMember(1)),
    "1-switch": QuorumScene(_as_learner(_TWO, 2), (_TWO, _as_learner(_TWO, 1))),
    "3-demote/lost-disk": QuorumScene(_THREE, (_as_learner(_THREE, 3),), loses_disk=True),
    "3-promote/lost-disk": QuorumScene(_as_learner(_FOUR, 4), (_FOUR,), loses_disk=True),
    "2-replace-learner/lost-disk": QuorumScene(
        _as_learner(_THREE, 3),
        (_as_learner(_REPLACED, 4),),
        loses_disk=True,
        request=AddMember(_REPLACED[-1], 3),
    ),
    "3-replace-then-move": QuorumScene(_THREE, (_REPLACED, _moved(_REPLACED, 4))),
    **{
        f"3-{change}/stale-{name}": QuorumScene(_THREE, (wanted,), stale)
        for change, wanted in (("replace", _REPLACED), ("move", _moved(_THREE, 2)))
        for name, stale in _STALE_CHANGES.items()
    },
    "3-promote/stale-removal": QuorumScene(_as_learner(_FOUR, 4), (_REPLACED,), _THREE),
    "3-replace/stray": QuorumScene(_THREE, (_REPLACED,), _OTHER_FOUR_ELSEWHERE, _OTHER_FOUR_ELSEWHERE[-1]),
    "3-remove/lost-disk": QuorumScene(_THREE, (_TWO,), loses_disk=True),
    "3-replace/lost-disk": QuorumScene(_THREE, (_REPLACED,), loses_disk=True),
    "3-replace/stale-reused-id/lost-disk": QuorumScene(_THREE, (_REPLACED,), _OTHER_FOUR, loses_disk=True),
    "4-remove": QuorumScene(_FOUR, (_THREE,)),
    "5-move": QuorumScene(_FIVE, (_moved(_FIVE, 2),)),
    "5-move/stale-move": QuorumScene(_FIVE, (_moved(_FIVE, 2),), _moved(_FIVE, 3, STALE_HOST)),
    "5-remove-two": QuorumScene(_FIVE, (_THREE,)),
    "3-add-two": QuorumScene(_THREE, (_FIVE,)),
    "5-replace": QuorumScene(_FIVE, (_FIVE_REPLACED,)),
    "5-replace/stale-reused-id": QuorumScene(_FIVE, (_FIVE_REPLACED,), _in_other_directory(_SIX, 6)),
}
"""Each name begins with the number of voters before the change."""
