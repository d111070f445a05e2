"""Two groups give the replies of a real Redis Cluster with the same slots, MOVED and CROSSSLOT included.

The commands are those of `tests/unit/commands/test_differential.py`, and the conversations of
`redis_cluster.txt`. Each goes to both groups, so one serves it and the other redirects it.
"""

import os
import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from respraft.commands.registry import KEYSPACE
from respraft.engine.catalog.definition import Definition, keys_of
from respraft.resp.replies import RESP2, RESP3
from tests.compat.redis_cluster import Remote, redis_cluster
from tests.integration import wire
from tests.integration.cluster import STEADY
from tests.integration.groups import Sharded
from tests.unit.commands import test_differential as single
from tests.unit.commands.lines.families import FAMILIES
from tests.unit.commands.lines.strings import STRINGS
from tests.unit.commands.redis_server import REFERENCE

pytestmark = pytest.mark.requires_tool(REFERENCE)

EXAMPLES = int(os.environ.get("CLUSTER_EXAMPLES", "0"))
"""Random sequences for each family of commands. 0: the short form, also of the listed sequences."""

NUMKEYS = {
    **dict.fromkeys(b"lmpop sintercard zdiff zinter zintercard zmpop zunion".split(), 1),
    **dict.fromkeys(b"eval eval_ro evalsha evalsha_ro fcall fcall_ro blmpop bzmpop".split(), 2),
    **dict.fromkeys(b"zdiffstore zinterstore zunionstore".split(), 2),
}
"""The position of that argument."""

MIRRORED = dict(zip("abcd", "badc", strict=True))
"""For each hash tag, one of the other group."""

CONVERSATIONS = [
    pytest.param(block.splitlines()[1:], id=block.splitlines()[0].removeprefix("# "))
    for block in Path(__file__).with_name("redis_cluster.txt").read_text("ascii").strip().split("\n\n")
]


class Both:
    """Connections to each group, and to the master of Redis that has its slots."""

    def __init__(self, ours, theirs, leaders):
        self.pairs = list(zip(ours, theirs, strict=True))
        self._ports = list(zip([each.port for each in theirs], leaders, strict=True))

    def translated(self, reply):
        """Put the ports of our leaders into a reply of Redis."""
        for theirs, ours in self._ports:
            reply = reply.replace(b"127.0.0.1:%d" % theirs, b"127.0.0.1:%d" % ours)
        return reply

    def compare(self, commands, protocol=RESP2):
        """Run the commands in each group, from nothing."""
        for pair in self.pairs:
            for server in pair:
                server.run([b"HELLO", b"%d" % protocol])
                server.run([b"FLUSHALL"])
            for args in commands:
                ours, theirs = (single._run_in_redis(server, args) for server in pair)
                single._assert_same(args, ours, self.translated(theirs))

    def replies(self, line, protocol=RESP3):
        """Return the decoded replies of group 1 and of its twin."""
        for server in self.pairs[0]:
            server.run([b"HELLO", b"%d" % protocol])
        return [single._decoded(server.run(line.encode().split())) for server in self.pairs[0]]


@pytest.fixture(scope="module")
def both(tmp_path_factory):
    """Group 1 is asked at its leader, and group 2 at a follower."""
    directory = tmp_path_factory.mktemp("both")
    with ExitStack() as stack:
        groups = stack.enter_context(Sharded(directory, nodes=2, settings=STEADY)).start().create()
        ranges = [groups.map.ranges_of(number)[0] for number in groups.groups]
        theirs = stack.enter_context(redis_cluster(directory, ranges))
        leaders = [groups.port(number, groups[number].leader()) for number in groups.groups]
        ours = [leaders[0], groups.port(2, groups[2].followers()[0])]
        sides = [[stack.enter_context(Remote(port)) for port in side] for side in (ours, theirs)]
        yield Both(*sides, leaders)


def tagged(args):
    """Return a command with all its keys in one slot."""
    definition = KEYSPACE.check(args)
    keys = keys_of(definition, args) if isinstance(definition, Definition) else []
    return [args[0], *[b"{t}" + word if word in keys else word for word in args[1:]]]


@pytest.mark.parametrize("lines", single.blocks_in("*.txt" if EXAMPLES else "keys.txt"))
def test_the_listed_sequences_get_the_replies_of_redis_cluster(both, lines):
    commands = [single._words(line) for line in lines]
    both.compare(commands)
    both.compare([*map(tagged, commands)], RESP3)


@pytest.mark.parametrize("family", FAMILIES)
@given(data=st.data())
@settings(max_examples=EXAMPLES or 2, phases=[Phase.generate])  # Over the wire, shrinking takes minutes.
def test_random_sequences_get_the_replies_of_redis_cluster(both, family, data):
    lines = st.lists(st.one_of(FAMILIES[family], FAMILIES[family], STRINGS), min_size=20, max_size=40)
    drawn = [args for args in data.draw(lines) if family != "hyperloglog" or args[0] not in single.ON_BYTES]
    commands = [*drawn, *single.STATE]
    commands = map(tagged, commands) if data.draw(st.booleans()) else commands
    both.compare([*filter(has_its_keys, commands)])


def test_each_command_with_keys_is_redirected_as_in_redis_cluster(both):
    """Numbers serve as keys, and as `numkeys`. Queuing a command shows the verdict, and runs nothing."""
    ours, theirs = both.replies("COMMAND")
    known = {each[0] for each in ours}
    names = [sub[0] for each in theirs if each[0] in known for sub in (each, *each[9]) if sub[8]]
    assert len(names) > 180
    lines = ["1 2 3 4 5 6 7", "2 2 2 2 2 2 2"]
    lines += ["1 1 1 1 1 1 1", "2 2 3 2 2 2 2", "3 1 3 1 3 1 3", "0 0 3 4"] if EXAMPLES else []
    for name in sorted(set(names) - {b"watch"}):
        calls = [[*name.split(b"|"), *line.encode().split()[:count]] for line in lines for count in range(8)]
        both.compare([[b"MULTI"], *filter(has_its_keys, calls), [b"DISCARD"]])


def has_its_keys(args):
    """Tell whether `numkeys` is right, if there is one. If not, the errors may differ."""
    place = NUMKEYS.get(args[0].lower())
    if place is None or len(args) <= place:
        return True
    return args[place].isdigit() and 0 < int(args[place]) < len(args) - place


@pytest.mark.parametrize("lines", CONVERSATIONS)
def test_conversations_get_the_replies_of_redis_cluster(both, lines):
    """The group that is asked has the tags {b} and {c}, and the other one has {a} and {d}."""
    for ours, theirs in both.pairs:
        for server in (ours, theirs):
            server.run([b"FLUSHALL"])
            server.run([b"FUNCTION", b"FLUSH"])
        found = zip(wire.replies(lines, ours.connect), wire.replies(lines, theirs.connect), strict=True)
        for (line, here), (_, there) in found:
            assert repr(here) == both.translated(repr(there).encode()).decode(), line
        lines = [re.sub(r"(?<=\{)[abcd](?=\})", lambda tag: MIRRORED[tag[0]], line) for line in lines]


def shape(reply):
    """Return the kinds of a reply's parts. Of equal elements of a list, one stays."""
    if isinstance(reply, dict):
        return {key: shape(value) for key, value in reply.items()}
    if isinstance(reply, list):
        shapes = [*map(shape, reply)]
        return [each for place, each in enumerate(shapes) if not place or each != shapes[place - 1]]
    return type(reply).__name__


@pytest.mark.parametrize("protocol", [RESP2, RESP3])
@pytest.mark.parametrize("line", ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER MYID", "HELLO"])
def test_the_topology_has_the_shape_of_redis_cluster(both, line, protocol):
    ours, theirs = both.replies(line, protocol)
    assert shape(ours) == shape(theirs)


def test_the_texts_about_the_cluster_have_the_fields_of_redis_cluster(both):
    def fields(line):
        return [dict(re.findall(rb"(\w+):(.*)\r", text)) for text in both.replies(line)]

    ours, theirs = fields("CLUSTER INFO")
    assert list(ours) == [name for name in theirs if not re.fullmatch(rb"cluster_stats_messages_.+_.+", name)]
    for name in (b"state", b"slots_assigned", b"slots_ok", b"slots_pfail", b"slots_fail", b"size"):
        assert ours[b"cluster_" + name] == theirs[b"cluster_" + name]
    ours, theirs = fields("INFO")
    assert [ours[name] for name in (b"redis_mode", b"cluster_enabled")] == [b"cluster", b"1"]
    assert [theirs[name] for name in (b"redis_mode", b"cluster_enabled")] == [b"cluster", b"1"]
    master = rb"(?m)^[0-9a-f]{40} [\d.]+:\d+@\d+\S* ((?:myself,)?master) - \d+ \d+ \d+ connected (\S+)$"
    ours, theirs = (sorted(re.findall(master, text)) for text in both.replies("CLUSTER NODES"))
    assert ours == theirs and len(ours) == 2
