"""A node remembers members of other clusters for as long as they keep dialling."""

from respraft.peer.callers import CALLERS_MAX, REMEMBERED_S, Callers
from respraft.peer.interface import Caller


def caller(node_id, *, is_trusted=True):
    return Caller(node_id, "other", 5, "a:2", "a:1", 1, is_trusted)


def test_a_caller_is_news_once_and_is_forgotten_when_it_has_stopped():
    now_s, news = 0, []
    callers = Callers(lambda: now_s)
    callers.when_new = lambda: news.append(now_s)
    callers.note(caller(2))
    callers.note(caller(2))
    assert (callers.present(), news) == ([caller(2)], [0])
    now_s = REMEMBERED_S
    assert callers.present() == []


def test_only_the_newest_callers_are_kept_and_untrusted_ones_displace_no_others():
    callers = Callers(lambda: 0)
    for node_id in range(100):
        callers.note(caller(node_id))
    callers.note(caller(100, is_trusted=False))
    assert [each.node_id for each in callers.present()] == list(range(100 - CALLERS_MAX, 100))
