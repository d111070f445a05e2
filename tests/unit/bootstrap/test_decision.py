"""The rules that say which cluster a node belongs to, where accidents of the simulator seldom lead."""

import dataclasses

import pytest
from msgspec.structs import replace

from respraft.backup.new_cluster import GAP_MIN
from respraft.bootstrap.decision import Act, decide
from respraft.bootstrap.facts import (
    Answer,
    Contact,
    Disk,
    Heard,
    Listed,
    Program,
    Run,
    Settings,
    is_at_home,
    is_lone_founder,
)
from respraft.peer.interface import Caller
from respraft.raft.configuration import Configuration, Member

OWN = Member(1, "a:2", "a:1", 11, voter=True)
ALONE = Configuration((OWN,), origin=11)
FOUNDER = Disk(
    node_id=1, cluster_id="new", life=1, configuration=ALONE, is_untouched=False, is_lone_founder=True
)
CALLER = Caller(2, "old", 77, "b:2", "b:1", 3, is_trusted=True)
MEMBERS = Listed(2, "b:2", "b:1"), Listed(3, "name-of-a:2", "a:1"), Listed(4, "c:2", "c:1")
CLAIM = Answer(contact=Contact("b:1", caller=CALLER), node_id=2, cluster_id="old", members=MEMBERS, origin=77)


def serve(disk, *answers, **settings):
    return decide(Program.SERVER, disk, Settings(**settings), Heard(answers))


def test_a_founder_yields_to_a_cluster_without_a_leader_however_that_spells_its_address():
    yielded = serve(FOUNDER, CLAIM).yields
    assert (yielded.listed_as, yielded.peer, yielded.contacts) == (3, "name-of-a:2", ["b:1", "c:1"])


@pytest.mark.parametrize(
    "answer",
    [
        pytest.param(replace(CLAIM, members=MEMBERS[:1]), id="it was only invited, or is removed by now"),
        pytest.param(replace(CLAIM, origin=78), id="a third cluster has the address of the caller"),
        pytest.param(replace(CLAIM, state="refused"), id="the caller was removed"),
        pytest.param(
            replace(CLAIM, contact=Contact("b:1"), members=(Listed(2, OWN.peer),)), id="another loopback"
        ),
    ],
)
def test_a_founder_yields_only_to_a_cluster_that_seeks_a_member_at_its_address(answer):
    assert serve(FOUNDER, answer).act is Act.RUN


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_founder_yields_to_no_entry_that_may_be_replaced(is_committed):
    added = MEMBERS[0], MEMBERS[1]._replace(voter=False)
    decision = serve(FOUNDER, replace(CLAIM, members=added, is_committed=is_committed))
    assert (decision.yields is not None) == is_committed


def test_recover_advises_no_repair_on_the_word_of_a_leader_with_uncommitted_members():
    survivor = Disk(node_id=1, cluster_id="old", configuration=Configuration((OWN, replace(OWN, id=2))))
    heard = Heard([replace(CLAIM, leader_id=2, is_committed=False)])
    decision = decide(Program.RECOVER, survivor, Settings(), heard)
    assert decision.act is Act.REFUSE and "repair" not in decision.reason


def test_a_founder_whose_settings_name_another_cluster_only_reports_it():
    decision = serve(FOUNDER, CLAIM, cluster_id="new")
    assert (decision.act, decision.rivals) == (Act.RUN, (2,))


def test_a_founder_stays_one_however_long_its_log_gets_until_it_has_had_another_member():
    assert is_lone_founder(ALONE, 5 * GAP_MIN, 1) and is_lone_founder(ALONE, 5, 2)
    assert not is_lone_founder(ALONE, GAP_MIN, 2)
    assert not is_lone_founder(replace(ALONE, removed_ids=(2,)), 5, 1)


@pytest.mark.parametrize(("is_voter", "act"), [(True, Act.WAIT), (False, Act.RUN)])
def test_only_a_voter_shows_that_the_directory_of_an_only_member_is_an_old_copy(is_voter, act):
    members = Listed(1, OWN.peer), Listed(2, "b:2", "b:1", voter=is_voter)
    answer = Answer(contact=Contact("b:1"), node_id=2, cluster_id="new", members=members, origin=11)
    assert serve(FOUNDER, answer).act is act


def test_an_empty_node_does_not_join_a_lone_founder_while_another_cluster_answers():
    lone = Answer(
        contact=Contact("a:1"), node_id=1, leader_id=1, members=(Listed(1, "a:2"),), is_lone_founder=True
    )
    assert serve(Disk(), lone, contacts=2).member == lone
    assert serve(Disk(is_repaired=True), lone, contacts=1).member == lone
    assert serve(Disk(is_repaired=True), lone, contacts=2).act is Act.WAIT
    assert serve(Disk(), lone, CLAIM, contacts=2).act is Act.WAIT
    assert serve(Disk(), lone, replace(CLAIM, leader_id=2), contacts=2).member.cluster_id == "old"


def test_one_address_of_a_stored_member_makes_a_node_that_member():
    stored = [Member(1, "127.0.0.1:2", "127.0.0.1:1", 11, voter=True), Member(2, "b:2", "", 12, voter=True)]
    assert is_at_home(("localhost:2", "c:1"), stored) and is_at_home(("c:2", "127.0.0.1:1"), stored)
    assert not is_at_home(("c:2", ""), stored)


def test_recover_does_not_advise_giving_the_only_data_up_for_a_new_cluster():
    survivor = Disk(node_id=1, cluster_id="mine", configuration=Configuration((OWN, replace(OWN, id=2))))
    decision = decide(Program.RECOVER, survivor, Settings(), Heard([replace(CLAIM, leader_id=2)]))
    assert decision.act is Act.REFUSE and "do not repair this one" in decision.reason


def test_a_founder_reports_a_caller_that_it_may_not_ask():
    heard = Heard(callers=[dataclasses.replace(CALLER, is_trusted=False)])
    assert decide(Program.SERVER, FOUNDER, Settings(), heard).rivals == (2,)


@pytest.mark.parametrize(
    ("run", "act"),
    [
        (Run(unheard=1, waited_s=1.9), Act.WAIT),
        (Run(unheard=1, waited_s=2.0), Act.RUN),
        (Run(unheard=1, strangers=1, waited_s=3.9), Act.WAIT),
        (Run(unheard=1, strangers=1, waited_s=4.0), Act.RUN),
        (Run(unheard=1, strangers=1, meets_quorum=True), Act.RUN),
        (Run(), Act.RUN),
    ],
)
def test_the_wait_at_a_start_is_bounded_and_a_running_quorum_ends_it(run, act):
    assert decide(Program.RESUME, FOUNDER, Settings(), Heard(run=run)).act is act
