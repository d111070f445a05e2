"""What the Redis server needs of a state machine. The defaults describe a state that has no keys.

`KeyspaceMachine` overrides them, and explains them. The state machine of a library's user keeps them.
"""

from abc import abstractmethod
from collections.abc import Callable

from respraft.engine.acl.users import Users
from respraft.engine.command_stats import Meter
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.scripts.scripting import ScriptUsage
from respraft.keyspace.indexes import Indexes
from respraft.keyspace.slots import Slots
from respraft.native import mypyc_attr
from respraft.replica.state_machine import Machine


@mypyc_attr(allow_interpreted_subclasses=True)
class ServedMachine(Machine):
    def __init__(self, meter: Meter) -> None:
        self.meter = meter
        self.expired_keys = 0
        """How many keys have gone, or lost fields, because of their TTLs."""

    @property
    @abstractmethod
    def users(self) -> Users: ...

    def stores_users(self) -> bool:
        return False

    def settings(self) -> dict[str, int]:
        return {}

    def disabled_commands(self) -> dict[int, frozenset[bytes]]:
        return {}

    @property
    def slots(self) -> Slots | None:
        return None

    def imports(self) -> int:
        return 0

    def has_indexes(self) -> bool:
        return False

    def indexes_of(self, database: int) -> Indexes | None:
        return None

    def ready_keys(self, log_time_ms: int) -> ReadyKeys:
        raise NotImplementedError("this state machine has no blocking commands")

    def tells_time(self) -> bool:
        return False

    def only_reads(self, args: list[bytes]) -> bool:
        return False

    def may_only_read(self, args: list[bytes]) -> bool:
        return False

    def show_scripts(self, show: Callable[[int, list[bytes]], None] | None) -> None:
        """Do nothing: there are no scripts."""

    # -- Revisions and time --------------------------------------------------------------------------

    def first_revision(self, index: int) -> int:
        return 0

    def newest_revision(self, applied_index: int) -> int:
        return 0

    def last_revision(self) -> int:
        return 0

    def revisions_for_repair(self, log_time_ms: int) -> tuple[int, int] | None:
        return None

    @property
    def latest_time_us(self) -> int:
        return 0

    # -- Proxies -------------------------------------------------------------------------------------

    def proxy_obstacle(self) -> str:
        """Return why this state cannot record the connections of a proxy, or ""."""
        return "it replicates the state machine of a program, and has no keyspace"

    def connection_record(self, connection: bytes) -> bytes | None:
        return None

    def count_connection_records(self) -> int:
        return 0

    # -- For INFO and the status ---------------------------------------------------------------------

    def sizes(self) -> dict[int, tuple[int, int]]:
        return {}

    @property
    def evicted_bytes(self) -> int:
        return 0

    def script_usage(self) -> ScriptUsage:
        return ScriptUsage(0, 0, 0, 0, 0, 0)

    def worker_cpu_s(self) -> tuple[float, float]:
        return 0.0, 0.0
