"""Nodes that have done different things before give the same results, and have the same state."""

from pathlib import Path

from respraft.commands.registry import lookup
from respraft.engine.state_machine import KeyspaceMachine
from respraft.lua.interpreter import Limits
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.engine.test_multi import NOON, Session

LIMITS = Limits(memory_bytes=16 << 20, first_try_bytes=4 << 20)

LIBRARY = """#!lua name=lib
local calls = 0
redis.register_function('count', function(keys)
    calls = calls + 1
    return calls + redis.call('incr', keys[1])
end)
"""

SCRIPTS = (
    "for i = 1, 300 do redis.call('sadd', 's', i) redis.call('rpush', 'l', 'element ' .. i) end",
    "return redis.call('srandmember', 's', 5)",
    "return {redis.call('spop', 's', 3), math.random(), math.random(1000)}",
    "return redis.call('set', 'large', string.rep('x', 100000))",
    "local t = {} for i = 1, 50 do t['k' .. i * 7] = i end return cjson.encode(t)",
    "cjson.encode_sparse_array(true) return cjson.encode({[1000] = 1})",
    "return cjson.encode({[1000] = 1})",
    "redis.setresp(3) math.randomseed(1) return redis.call('zadd', 'z', math.random(), 'a')",
    "return {math.random(), tostring(redis), collectgarbage('count')}",
    "redis.call('set', 'half', 1) error('failed')",
    "redis.call('set', 'whole', 1) while true do end",
    "redis.call('incr', 'n') local t = {} for i = 1, 5 do t[i] = i .. string.rep('x', 1000000) end return #t",
    "redis.call('incr', 'n') local t = {} for i = 1, 1e9 do t[i] = i .. string.rep('x', 1000000) end",
    "return redis.call('xadd', 'stream', '*', 'a', math.random())",
    "redis.call('select', 5) redis.call('set', 'a', 1) redis.call('swapdb', 0, 5)",
    "return redis.call('geoadd', 'g', 13.361389, 38.115556, 'a', math.random(90), 37.5, 'b')",
    "return {string.format('%.17g', math.exp(1.5)), 0 / 0 .. '', tostring(1e100)}",
    "return redis.call('expire', 'l', 100)",
    "return redis.call('sort', 'l', 'alpha', 'limit', 0, 3)",
)


def _run_others(session: Session, number: int) -> None:
    """Run scripts of this node's own clients. They only read."""
    texts = [
        b"local t = {} for i = 1, 2000 do t[i] = i .. 'x' end return %d" % number,
        b"return cjson.encode({})",
    ]
    session.machine.read([(0, [b"EVAL_RO", text, b"0"]) for text in texts], NOON, NOON)


def _restart(session: Session, store: MemoryStateStore) -> None:
    session.machine.flush()
    session.machine = KeyspaceMachine(store, lookup=lookup)
    session.machine._executor.scripting.limits = LIMITS


def _restore(session: Session, other: Session, store: MemoryStateStore, number: int) -> None:
    """Replace the state by a snapshot of another node's."""
    other.machine.flush()
    path = Path(f"snapshot-{number}")
    store.checkpoint(path)
    session.machine.restore(MemoryStateStore.loaded(store.checkpoints[path]))
    session.machine._executor.scripting.limits = LIMITS


def test_the_same_scripts_give_the_same_state_on_nodes_with_different_histories() -> None:
    stores = [MemoryStateStore() for _ in range(4)]
    nodes = [Session() for _ in stores]
    for node, store in zip(nodes, stores, strict=True):
        _restart(node, store)
    first, busy, restarted, restored = nodes
    commands: list[list[str | int]] = [["FUNCTION", "LOAD", LIBRARY]]
    for script in SCRIPTS:
        commands += [["EVAL", script, 0], ["FCALL", "count", 1, "calls"]]
    for number, command in enumerate(commands):
        replies = [repr(node.run(*command)) for node in nodes]
        assert replies == replies[:1] * len(nodes), command
        digests = [node.machine.digest() for node in nodes]
        assert digests == digests[:1] * len(nodes), command
        _run_others(busy, number)
        _restart(restarted, stores[2])
        _restore(restored, first, stores[0], number)
