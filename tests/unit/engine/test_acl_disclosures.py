"""Who may run the RAFT commands that reveal all keys."""

import pytest

from respraft.compat import CURRENT
from respraft.engine.acl.disclosures import DISCLOSURES
from respraft.engine.acl.rules import User, changed, load_user, stored_form
from respraft.engine.catalog.definition import defined
from respraft.server.commands.table import COMMANDS

WITHOUT_KEYS = "SERVER LEADER STATUS TRANSFER_LEADER SNAPSHOT UPGRADE HELP KILL SKIP UNWATCH"
WITHIN_PATTERNS = "IF IMPORT ONCE REVISION WATCH"
REVEALING = [
    "BACKUP BEGIN",
    "BACKUP read a 0 1",
    "NODE ADD 0 h:1",
    "NODE move 1 h:1",
    "SHARD MEET {}",
    "SHARD CREATE {}",
    "SHARD UNKNOWN",
    "CLUSTER JOIN h:1",
    "EVENTS",
    "EVENTS 5",
]


def allows(rules: str, line: str) -> bool:
    """Ask the stored user, in both spellings."""
    text = stored_form(changed(User(b"u"), rules.encode().split(), known_only=True))
    user = load_user(b"u", text, compat=CURRENT)
    calls = [f"RAFT{joint}{line}".encode().split() for joint in ". "]
    [allowed] = {user.denial(COMMANDS.check(args), args) is None for args in calls}
    return allowed


def test_each_raft_command_is_classified():
    """A new one that can reveal the name or the value of any key belongs into `DISCLOSURES`."""
    others = [each.name for each in defined() if each.name not in DISCLOSURES]
    names = {name[5:].partition(b"|")[0].decode() for name in others if name.startswith((b"RAFT.", b"RAFT|"))}
    assert names == {*WITHOUT_KEYS.split(), *WITHIN_PATTERNS.split()}


@pytest.mark.parametrize(
    ("rules", "allowed"),
    [
        ("~* +@all", True),
        ("%RW~* +@admin", True),
        ("~* +raft +sync", True),
        ("~a* (~* +@dangerous)", True),
        ("+{}", True),
        ("~a* +@all -sync +{}", True),
        ("+{} +@admin -sync +raft", True),
        ("~a* (+{})", True),
        ("~a* +@all", False),
        ("%W~* +@all", False),
        ("%R~* +@all", False),
        ("~* +@all -sync", False),
        ("~* +@slow -sync", False),
        ("~* +@all -{}", False),
        ("+@admin", False),
        ("~a* +raft +sync", False),
        ("~a* +@all (~* +get)", False),
        ("+{} -@admin +@dangerous", False),
        ("+{} -raft +@admin", False),
    ],
)
def test_a_category_reveals_all_keys_only_with_all_keys_and_sync(rules, allowed):
    for line in REVEALING:
        name = f"raft.{line.split()[0]}"
        assert allows(f"{rules.format(name)} -monitor", line) == allowed, line


def test_a_rule_can_name_the_other_spelling_or_one_operation():
    assert allows("+@all +raft|backup", "BACKUP BEGIN")
    for rules in ("+raft.node|add", "+@all +raft.node|add", "+raft.node|add +@admin"):
        assert allows(rules, "NODE ADD 0 h:1") and not allows(rules, "NODE MOVE 1 h:1")


@pytest.mark.parametrize("line", ["NODE LIST", "NODE remove 2", "SHARD STATUS", "SHARD PAUSE 1", "STATUS"])
def test_a_category_allows_what_reveals_nothing(line):
    assert allows("+@slow -sync", line)
    assert not allows("+@all -raft", line)


def test_events_are_for_a_user_who_sees_as_much_in_redis():
    assert allows("+@admin -sync", "EVENTS")
    assert not allows("+@admin -acl|log", "EVENTS")
