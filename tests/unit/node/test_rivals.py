"""A node remembers peers of another cluster for as long as they keep dialling."""

from respraft.node.rivals import REMEMBERED_S, RIVALS_MAX, Rivals

OF_0_4_0 = "node id 1 belongs to another cluster with the same name (cluster.id), or to the one that"


def test_a_rival_is_forgotten_when_it_has_stopped():
    now_s = 0
    rivals = Rivals(lambda: now_s)
    rivals.note(2, OF_0_4_0)
    rivals.note(3, "node id 1 was removed from this cluster")
    assert rivals.present() == (2,)
    now_s = REMEMBERED_S
    assert rivals.present() == ()


def test_only_the_newest_rivals_are_kept():
    rivals = Rivals(lambda: 0)
    for peer in range(100):
        rivals.note(peer, OF_0_4_0)
    assert rivals.present() == tuple(range(100 - RIVALS_MAX, 100))
