"""What is measured: workloads, and the figures that one run of a workload gives."""

from dataclasses import dataclass
from typing import Final

from respraft.cli.inspection.bench import Figures
from respraft.node.housekeeping import UNFLUSHED_S_MAX

VALUE_BYTES: Final = 100
KEYS: Final = 100_000
"""Keys are drawn from this many at random; reads run after all of them were written."""

SUSTAINED_S: Final = UNFLUSHED_S_MAX + 3
"""A run of writes: a busy node begins a flush of its state within that time, and ends it."""
READ_S: Final = 2.0

IDLE: Final = "idle"
"""In place of a command: nobody sends anything. A request is one second, and only its CPU time counts."""
BULLMQ: Final = "BullMQ job"
"""In place of a command: a request is one job, from `Queue.add` until a worker has completed it."""
WATCHED: Final = "WATCH and MULTI"
"""In place of a command: a request is one transaction of `watched.py`."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where clients connect."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Workload:
    """One row of the table."""

    command: str  # SET or GET; and SETEX or INCR, for those who speak Redis.
    clients: int
    pipeline: int  # Commands that a client sends before it waits for replies.
    value_bytes: int = VALUE_BYTES
    keys: int = KEYS
    whole: bool = False
    """Latency counts to the last reply of a pipeline, as `pipeline.py` measures it. redis-benchmark counts to
    the first one, which flatters pipelines."""
    follower: bool = False
    """Clients connect to a node that does not lead. For peers that serve them there as well."""
    spread: bool = False
    """A third of the clients connects to each node, by a load generator of their own."""
    words: tuple[str, ...] = ()
    """What redis-benchmark sends. Then `command` is only a name."""
    detail: str = ""
    """The end of the title."""
    cost: int = 1
    """A run of `--requests` has so many times fewer, because each takes longer."""
    seconds: float = 0.0
    """Of a run, if not READ_S or SUSTAINED_S. Fast writes cause a flush sooner, by their bytes."""
    once: bool = False
    """It has one run, unless `--runs` is given."""
    extra: bool = False
    """It runs only with `--applications` or `--only`."""
    expiring: int = 0
    """So many earlier locks expire in each second of a run."""
    scene: str = ""
    """The name of its data and settings in `applications.py`. Each scene gets new servers."""

    @property
    def run_s(self) -> float:
        return self.seconds or (READ_S if self.command in READS else SUSTAINED_S)

    @property
    def title(self) -> str:
        if self.command == IDLE:
            return IDLE
        clients = "1 client" if self.clients == 1 else f"{self.clients} clients"
        how = " whole pipelines" if self.whole else " via a follower" if self.follower else ""
        how = " over all nodes" if self.spread else how
        size = "" if self.value_bytes == VALUE_BYTES else f", {self.value_bytes} B"
        return f"{self.command} {clients} P={self.pipeline}{size}{how} {self.detail}".rstrip()


COMMANDS: Final = {
    "SETEX": "SETEX session:__rand_int__ 1000 {value}",
    "HSET": "HSET hash:__rand_int__ field {value}",
    "HGET": "HGET hash:__rand_int__ field",
    "LPUSH": "LPUSH list:__rand_int__ {value}",
    "RPOP": "RPOP list:__rand_int__",
    "SADD": "SADD set:__rand_int__ element",
    "ZADD": "ZADD zset:__rand_int__ 1 element",
    "ZINCRBY": "ZINCRBY zset:__rand_int__ 1 element",
    "XADD": "XADD stream:__rand_int__ MAXLEN 10 * field {value}",
    "SETBIT": "SETBIT bitmap:__rand_int__ 77 1",
    "PUBLISH": "PUBLISH news {value}",
    "HSET large": "HSET hash field:__rand_int__ {value}",
    "HGET large": "HGET hash field:__rand_int__",
    "ZADD large": "ZADD zset 1 element:__rand_int__",
    "ZRANK large": "ZRANK zset element:__rand_int__",
    "SADD large": "SADD set element:__rand_int__",
    "LPUSH large": "LPUSH list {value}",
    "RPOP large": "RPOP list",
    "SETBIT large": "SETBIT bitmap __rand_int__ 1",
    "HGETALL": "HGETALL hash:whole",
    "LRANGE": "LRANGE list:whole 0 -1",
    "SMEMBERS": "SMEMBERS set:whole",
    "ZRANGE": "ZRANGE zset:whole 0 -1",
}
"""What redis-benchmark sends where it has no such test. `large`: all of it to one key. `whole`: a key with
WHOLE_ELEMENTS elements."""

WHOLE_ELEMENTS: Final = 100

READS: Final = ("GET", "HGETALL", "LRANGE", "SMEMBERS", "ZRANGE")
"""Commands whose keys must be there before."""


@dataclass(frozen=True, slots=True)
class Measurement:
    """One run of one workload on one peer."""

    workload: str  # Title of the workload.
    peer: str
    run: int
    requests: int
    figures: Figures
    cpu_us: float  # CPU of all the peer's processes, user and system, per request.
    generator_share: float  # CPU of the load generator, in cores. Near 1 it is the generator that bounds.
    idle_share: float  # CPU of all the other peers meanwhile, in cores: what they took away.
    worst_second: float = 0.0  # Its rate, as a share of that of the median second. 0: not known.


STANDARD: Final = (
    Workload("SET", 50, 1),
    Workload("SET", 50, 16),
    Workload("SET", 50, 16, whole=True),
    Workload("GET", 50, 1),
    Workload("GET", 50, 16),
    Workload("GET", 50, 16, whole=True),
)

FULL: Final = (
    Workload("SET", 1, 1),
    *STANDARD[:1],
    Workload("SET", 256, 1),
    *STANDARD[1:3],
    Workload("SET", 50, 64),
    Workload("SET", 50, 1, follower=True),
    Workload("SET", 50, 16, follower=True),
    Workload("SET", 50, 1, spread=True),
    Workload("SET", 50, 16, spread=True),
    Workload("GET", 1, 1),
    *STANDARD[3:4],
    Workload("GET", 256, 1),
    *STANDARD[4:],
    Workload("GET", 50, 64),
    Workload("GET", 50, 1, follower=True),
    Workload("GET", 50, 16, follower=True),
    Workload("GET", 50, 1, spread=True),
    Workload("GET", 50, 16, spread=True),
    # Last, since they leave more keys behind, and the values of 10 KB much to merge.
    Workload("SETEX", 50, 1),
    Workload("SETEX", 50, 16),
    Workload("INCR", 50, 1),
    Workload("INCR", 50, 16),
    Workload("SET", 50, 1, value_bytes=10_000),
)

SCRIPTS: Final = (
    *[Workload(command, 50, 16, whole=True) for command in ("SET", "INCR", "EVALSHA", "EXEC INCR")],
    Workload("SET", 50, 100, whole=True),
    Workload("EXEC SET", 50, 100, whole=True),
)
"""Transactions and scripts, each beside the plain commands with which it compares."""

DATA_TYPES: Final = (
    Workload("SET", 50, 16),
    Workload("GET", 50, 16),
    *[Workload(command, 50, 16) for command in COMMANDS],
)
