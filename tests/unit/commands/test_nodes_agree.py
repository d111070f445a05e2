"""Commands that the simulator does not send give the same replies, charges and rows on all nodes."""

import random

import pytest

from respraft.commands.registry import lookup
from respraft.engine.effects import ALL_EFFECTS, DENIALS, KEY_READS
from respraft.engine.multi import encode_transaction
from respraft.engine.outcomes import replies_of
from respraft.engine.parsing.numbers import INT64_MAX
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP3, encode, is_nil
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import NOON_MS, Keyspace
from tests.unit.commands.templates import expand

PARTS = {
    "key": ["a", "b"],
    "n": ["0", "1", "2", "3", "40"],
    "word": ["1", "2", "-7", "x", "y", "z" * 60, "w" * 70],
    "value": ["1", "2", "1.5", "v", "v" * 5000],
    "pair": ["<word> <value>"],
    "ttl": ["", "PX 20", "PX 300", "PXAT 1", "KEEPTTL", "PERSIST"],
    "id": [str(number) for number in range(1, 12)],
    "policy": ["", "KEEPREF", "DELREF", "ACKED"],
    "many": [" ".join(f"m{number}" for number in range(count)) for count in (20, 120, 260)],
    "numbers": [" ".join(map(str, range(count))) for count in (20, 300, 600)],
}
ANY_TYPE = ["DEL <key>", "COPY a b REPLACE", "RENAME b a", "PEXPIRE <key> 500", "OBJECT ENCODING <key>"]
LINES = {
    "strings": [
        "SET <key> <value> IFEQ|IFNE|IFDNE <value> GET| <ttl>",
        "SET <key> <value> <ttl>",
        "DELEX <key> IFEQ|IFNE <value>",
        "DELIFEQ <key> <value>",
        "DIGEST <key>",
        "MSETEX 2 <key> <value> <key> <value> NX|XX|| <ttl>",
        "INCREX <key> BYINT|BYFLOAT <n> UBOUND 50 SATURATE| <ttl>",
        "SETBIT <key> 7|100000 1",
        "BITOP DIFF|DIFF1|ANDOR|ONE <key> a b",
    ],
    "hashes": [
        "HSET <key> <pair> <pair>",
        "HSET <key> <many>",
        "HSETEX <key> FNX|FXX|| <ttl> FIELDS 2 <pair> <pair>",
        "HSETEX <key> PX 200 FIELDS 10|60|130 <many>",
        "HGETEX <key> <ttl> FIELDS <word*>",
        "HGETDEL|HPERSIST|HPTTL <key> FIELDS <word*>",
        "HPEXPIRE <key> 0|20|300 NX|GT|| FIELDS <word*>",
        "HDEL <key> <many>",
        "HINCRBY <key> <word> 1",
        "HGETALL|DUMP <key>",
        "HSCAN <key> 0 NOVALUES|",
        "HRANDFIELD <key> 3|-3|500",
    ],
    "sets": [
        "SADD|SREM <key> <word> <word>",
        "SADD|SREM <key> <many>|<numbers>",
        "SMOVE <key> <key> <word>",
        "SPOP <key> 1|110|250",
        "SUNIONSTORE|SINTERSTORE|SDIFFSTORE <key> <key> <key>",
        "ZUNIONSTORE|ZINTERSTORE c 2 <key> <key> AGGREGATE COUNT|SUM",
        "ZSCAN c 0 NOSCORES|",
        "SMEMBERS|DUMP <key>",
        "CONFIG SET set-max-listpack-entries|set-max-intset-entries 4|128|1000",
    ],
    "lists": [
        "LPUSH|RPUSH <key> <value>|<many>|<numbers>",
        "LPOP|RPOP <key> 1|100|500",
        "LSET|LREM <key> <n> <value>",
        "LINSERT <key> BEFORE <value> <value>",
        "LTRIM <key> <n> -1|-200|150",
        "BLMOVE <key> <key> LEFT RIGHT 0",
        "CONFIG SET list-max-listpack-size -1|-2|200",
    ],
    "streams": [
        *["XADD <key> <policy> MAXLEN ~|= 3|40 0-* f <value>", "XGROUP CREATE <key> g|h 0 MKSTREAM"] * 3,
        "XADD c IDMP p|q <n> * f v",
        "XADD c IDMPAUTO p|q * f <value>",
        "XCFGSET c IDMP-DURATION|IDMP-MAXSIZE 1|2",
        "XIDMPRECORD <key> p <n> 0-<id>",
        *["XREADGROUP GROUP g|h c|d COUNT <n> CLAIM|COUNT 0|50 NOACK|| STREAMS <key> >"] * 3,
        "XREAD BLOCK 0 STREAMS <key> +|0|",
        "XACKDEL <key> g|h <policy> IDS 2 0-<id> 0-<id>",
        "XDELEX <key> <policy> IDS 2 0-<id> 0-<id>",
        "XNACK <key> g|h SILENT|FAIL|FATAL IDS 2 0-<id> 0-<id> FORCE|",
        "XCLAIM <key> g|h c|d 0 0-<id> FORCE|JUSTID",
        "XAUTOCLAIM <key> g|h c|d 0|50 0",
        "XGROUP DELCONSUMER <key> g|h c|d",
        "XGROUP SETID <key> g|h 0",
        "XINFO STREAM <key>|c FULL",
        "DUMP <key>|c",
        "CONFIG SET stream-node-max-entries 2|100",
    ],
}
ENTRIES = 120
UPGRADE_AT = 24
SCRIPT = b"return {redis.pcall(unpack(ARGV)), os and tostring(os.clock())}"
TOO_MUCH_WORK = [[b"SADD", b"set", b"a"], [b"SRANDMEMBER", b"set", b"-1000000"]]


def random_entry(rng, family):
    """Return some writes. Commands are also in scripts, and in transactions that may be undone."""
    lines = rng.choices(LINES[family] * 4 + ANY_TYPE, k=rng.randint(1, 4))
    commands = [expand(rng, line, PARTS).encode().split() for line in lines]
    commands = [[b"EVAL", SCRIPT, b"0", *args] if rng.random() < 0.2 else args for args in commands]
    if rng.random() < 0.1:
        commands += TOO_MUCH_WORK
    elif rng.random() < 0.5:
        return commands
    return [encode_transaction(commands, [0] * len(commands))]


class Node:
    def __init__(self, **sizes):
        self.store = MemoryStateStore()
        self.machine = KeyspaceMachine(self.store, lookup=lookup, **sizes)

    def apply(self, index, time_ms, commands):
        """Return the replies, and what the entry was charged."""
        outcomes = self.machine.apply(CommittedBatch(index, time_ms, commands))
        load = self.machine._executor.budget.shared.entry_load()
        self.machine.expire(index, time_ms)
        self.machine.commit({})
        return [encode(reply, RESP3) for reply in replies_of(outcomes)], load

    def restart(self):
        self.machine.flush()
        self.machine.restore(self.store)


@pytest.mark.parametrize("family", LINES)
def test_a_node_that_restarts_and_observes_agrees_with_one_that_does_not(family):
    rng = random.Random(0)
    steady, restless = Node(), Node(read_bytes_max=3000)
    restless.machine.want_effects(ALL_EFFECTS | KEY_READS | DENIALS)
    time_ms = NOON_MS
    for index in range(1, ENTRIES):
        for node in (steady, restless):
            node.machine.use_level(2 if index < UPGRADE_AT else 3)
        entry = [REFUSE_LONG_COMMANDS] if index == UPGRADE_AT else random_entry(rng, family)
        time_ms += rng.choice((0, 1, 30, 100))
        assert restless.apply(index, time_ms, entry) == steady.apply(index, time_ms, entry), entry
        if rng.random() < 0.15:
            rng.choice((restless.restart, restless.machine.flush, restless.machine.script_usage))()
    assert restless.machine.digest() == steady.machine.digest()
    assert steady.machine.meter.internal_errors == 0


def test_timeouts_at_the_limit_are_judged_exactly_also_by_compiled_code():
    keyspace = Keyspace()
    keyspace.machine.use_level(2)
    assert keyspace.refusal("BLPOP list 9223372036854775.807") == "ERR timeout is negative"
    assert is_nil(keyspace(f"XREAD BLOCK {INT64_MAX} STREAMS stream 0"))
    keyspace.machine.use_level(3)
    longest = INT64_MAX - keyspace.now_ms
    assert is_nil(keyspace(f"XREAD BLOCK {longest} STREAMS stream 0"))
    assert keyspace.refusal(f"XREAD BLOCK {longest + 1} STREAMS stream 0") == "ERR timeout is out of range"


def test_a_client_may_wait_as_long_as_the_log_allows_also_on_a_compiled_node():
    keyspace, longest = Keyspace(), INT64_MAX - NOON_MS
    ready = keyspace.machine.ready_keys(NOON_MS)
    ready.check_timeout(longest)
    with pytest.raises(ReplyError):
        ready.check_timeout(longest + 1)
