"""A read between the writes of an entry has the same reply in a worker as on the event loop."""

import random

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.engine import budget
from respraft.engine.acl.rules import User, changed
from respraft.engine.acl.users import AS
from respraft.engine.outcomes import replies_of
from respraft.replica.state_machine import CommittedBatch, InWorker
from respraft.resp.replies import RESP3, encode
from tests.simulation import all_types
from tests.unit.commands.keyspace import NOON_MS, Keyspace

pytestmark = pytest.mark.interpreted("mypyc compiles the limits into the code")

DUMP_ALL = [
    b"EVAL_RO",
    b"""local all = {redis.call('DBSIZE')}
    for _, key in ipairs(redis.call('KEYS', '*')) do
        all[#all + 1] = {key, redis.call('DUMP', key), redis.call('PTTL', key)}
    end
    return all""",
    b"0",
]


class Twins:
    """Two keyspaces with the same log. One of them leaves all reads to workers."""

    def __init__(self) -> None:
        self.plain, self.leaving = Keyspace().machine, Keyspace().machine
        self.plain.use_level(FEATURE_LEVEL)
        self.leaving.use_level(FEATURE_LEVEL)
        self._index = 0

    def apply(self, writes, databases, reads) -> list[bytes]:
        """Return the encoded replies, which must be the same in both."""
        self._index += 1
        entry = self._index, NOON_MS + 100 * self._index, writes, databases, reads
        expected = [encode(reply, RESP3) for reply in replies_of(self.plain.apply(CommittedBatch(*entry)))]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(budget, "ENTRY_READ_BYTES_MAX", -1)
            outcomes = self.leaving.apply(CommittedBatch(*entry))
        runs = {each.run for each in outcomes if isinstance(each, InWorker)}
        assert len(runs) == bool(reads)
        results = [run.finish() for run in runs]
        replies = [results[0][each.number] if isinstance(each, InWorker) else each for each in outcomes]
        assert [encode(reply, RESP3) for reply in replies_of(replies)] == expected
        for machine in (self.plain, self.leaving):
            machine.expire(*entry[:2])
            machine.commit({})
        return expected


@pytest.mark.parametrize("seed", range(3))
def test_a_worker_repeats_writes_of_every_type(seed: int) -> None:
    rng, twins = random.Random(seed), Twins()
    for _ in range(8):
        writes = [list(all_types.draw_command(rng)) for _ in range(40)]
        databases = [rng.choice(all_types.DATABASES) for _ in writes]
        positions = sorted(rng.sample(range(len(writes) + 1), 3))
        twins.apply(writes, databases, [(at, rng.choice(all_types.DATABASES), DUMP_ALL) for at in positions])
        if rng.random() < 0.3:
            twins.leaving.flush()
    assert twins.plain.digest() == twins.leaving.digest()


def test_users_keep_the_rules_that_they_had_at_the_start_of_the_entry() -> None:
    def allow(rules: bytes) -> list[bytes]:
        return [b"ACL", b"SETUSER", b"u", changed(User(b"u"), rules.split(), known_only=True).text()]

    twins = Twins()
    twins.apply([allow(b"on +@all ~a")], [], [])
    writes = [[b"ACL", b"DELUSER", b"u"], [AS, b"u", b"SET", b"a", b"1"], [AS, b"u", b"SET", b"b", b"1"]]
    script = [AS, b"u", b"EVAL_RO", b"return redis.call('GET', 'b')", b"0"]
    replies = twins.apply(writes, [], [(1, 0, [b"GET", b"a"]), (3, 0, script), (3, 0, [b"MGET", b"a", b"b"])])
    assert b"No permissions to access a key" in replies[4]
    assert replies[5] == encode([b"1", None], RESP3)
    later = twins.apply(writes[1:], [], [(0, 0, [b"GET", b"a"]), (2, 0, script), (2, 0, [b"GET", b"b"])])
    assert later[3].startswith(b"-NOPERM")
