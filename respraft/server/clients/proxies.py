"""The proxies that are connected to a node, and what the node tells them (`proxy/__init__.py`)."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, Protocol

from respraft.compat import LIVE_LEVEL_MIN
from respraft.engine.served_machine import ServedMachine
from respraft.proxy.wire import VERSION, Hello, Status
from respraft.raft.configuration import Recovery
from respraft.replica.replica import Replica
from respraft.server.pubsub.subscriptions import Subscriptions

CLOSED_MAX: Final = 10_000
"""A node remembers so many connections that it has closed on purpose. Its last frame may not have arrived."""

EXPECTED_S: Final = 60
"""A node keeps recent messages for so long after its start, and after the last proxy has gone."""

LOOK_S: Final = 0.025
TOLD_AT_ONCE: Final = 100
"""So often a node looks whether its status has changed, and tells so many proxies. Thousands at once would
delay the election that they are told of."""

DISK_MS: Final = 250
DISK_FACTOR: Final = 4
"""A node sends proxies away when it has waited so long for its disk, and so many times as long as usual."""

_SHARDED: Final = "the cluster is sharded. Connect to its nodes with a driver in Cluster mode"


class OfProxy(Protocol):
    """A link or a probe."""

    @property
    def has_login(self) -> bool: ...

    def tick(self) -> None: ...

    def tell_status(self) -> None: ...

    def forsake(self) -> None: ...

    def follow(self) -> bool: ...


class Proxies:
    def __init__(
        self,
        replica: Replica,
        machine: ServedMachine,
        subscriptions: Subscriptions,
        *,
        node_id: Callable[[], int],
        is_lone_founder: Callable[[], bool],
        is_in_doubt: Callable[[], bool] = lambda: False,
        recoveries: Callable[[], tuple[Recovery, ...]] = tuple,
        peer_port: int,
        will_be_sharded: bool,
        has_automatic_timers: bool,
        call_soon: Callable[[Callable[[], None]], object],
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self.links: dict[OfProxy, bytes] = {}
        self.probes: dict[OfProxy, bytes] = {}
        """Each with the id of its proxy."""
        self.node_id: Final = node_id
        self.call_soon: Final = call_soon
        self._replica = replica
        self._is_lone_founder = is_lone_founder
        self._is_in_doubt = is_in_doubt
        self._recoveries = recoveries
        self._peer_port = peer_port
        self._machine = machine
        self._obstacle = machine.proxy_obstacle()
        self._subscriptions = subscriptions
        self._will_be_sharded = will_be_sharded
        self._trusted: set[bytes] = set()  # A client of these proxies has logged in.
        self._closed: OrderedDict[bytes, int] = OrderedDict()  # With the epochs of their links.
        self._asked: dict[bytes, int] = {}  # The tick of each proxy's last question.
        self._ticks = 0
        self._newest: dict[bytes, tuple[int, OfProxy]] = {}  # By connection: an epoch, and its link.
        self._members: list[str] = []  # Until the next tick.
        self._alone_s = 0
        self._has_automatic_timers = has_automatic_timers
        self._call_later = call_later
        self._told: tuple[object, ...] | None = None  # As of the last look. None: no look is scheduled.
        self._untold: list[OfProxy] = []  # The one that has asked last comes last.
        self._keep_messages()

    def __contains__(self, client: object) -> bool:
        return client in self.links

    @property
    def history(self) -> int:
        return self._replica.membership.origin

    @property
    def process(self) -> bytes:
        return b"%d %d" % (self.node_id(), self._replica.identity.nonce)

    @property
    def is_sharded(self) -> bool:
        return self._will_be_sharded or self._machine.slots is not None

    @property
    def takes_links(self) -> bool:
        return not self._obstacle and self._replica.compat.level >= LIVE_LEVEL_MIN and not self.is_sharded

    @property
    def has_caught_up(self) -> bool:
        return self._replica.has_session

    def newest_revision(self) -> int:
        return self._machine.last_revision()

    def record_of(self, connection: bytes) -> bytes | None:
        return self._machine.connection_record(connection)

    def info_fields(self) -> dict[str, int]:
        return {
            "connected_proxies": len(self._ids()),
            "proxied_clients": len(self.links),
            "proxy_records": self._machine.count_connection_records(),
        }

    def status(self, proxy: bytes, *, is_open: bool, at_sentinel: bool) -> Status:
        """Answer a probe. `is_open`: a client from its address needs no login."""
        replica = self._replica
        refusal = "this is its Sentinel port. Give the client port" if at_sentinel else self._refusal()
        is_usable = (self.takes_links or bool(refusal)) and not replica.membership.refused
        is_usable &= not self._is_in_doubt()  # Otherwise a proxy would bind itself to this cluster.
        newest = replica.membership.newest
        return Status(
            node=self.node_id(),
            history=self.history,
            revision=self.newest_revision(),
            leader=replica.leader if is_usable else 0,
            is_ready=is_usable and replica.readiness.is_ready,
            is_open=is_open,
            refusal=refusal,
            members=self._addresses() if is_open or self.trusts(proxy) else [],
            ancestors=newest.ancestors if newest is not None else (),
            is_lone_founder=self._is_lone_founder(),
            peer_port=self._peer_port,
            version=VERSION,
            level=replica.compat.level,
            term=replica.term,
            is_quick=self._has_automatic_timers,
            waits_for_disk=self._waits_for_disk(),
            starts=replica.identity.start_counter,
            recoveries=self._recoveries(),
        )

    def _waits_for_disk(self) -> bool:
        health = self._replica.health
        is_long = health.waited_ms >= DISK_MS and health.waited_ms * 1000 >= DISK_FACTOR * health.usual_us()
        return is_long and self._has_automatic_timers

    def _note_changes(self) -> None:
        """Let all proxies be told if the status has changed, apart from its revision."""
        replica = self._replica
        told = (
            replica.leader,
            replica.term,
            replica.readiness.is_ready,
            replica.compat,
            replica.membership.newest,
            self.is_sharded,
            self._waits_for_disk(),
        )
        if told != self._told:
            self._told, self._untold, self._members = told, list(self.probes), []

    def _look(self) -> None:
        if not self.probes:
            self._told, self._untold = None, []
            return
        self._call_later(LOOK_S, self._look)
        self._note_changes()
        for _ in range(min(TOLD_AT_ONCE, len(self._untold))):
            if (probe := self._untold.pop()) in self.probes:
                probe.tell_status()

    def add(self, client: OfProxy, proxy: bytes, *, is_probe: bool) -> None:
        """Note a new link, or a question of a probe."""
        if is_probe:
            if self._told is None:
                self._call_later(LOOK_S, self._look)
            self._asked[proxy] = self._ticks
            self.probes.pop(client, None)
            self._note_changes()  # Its answer may show a state that ends before the next look.
        (self.probes if is_probe else self.links)[client] = proxy
        if self._alone_s:
            self._alone_s = 0
            self._keep_messages()

    def is_silent(self, proxy: bytes) -> bool:
        """Tell whether a proxy has asked nothing for a second. With blocked clients, it asks more often."""
        return self._asked.get(proxy, 0) < self._ticks - 1

    def supersede(self, link: OfProxy, hello: Hello) -> None:
        """End an earlier link of the same connection. Its reset may have been lost, like its other bytes."""
        epoch, earlier = self._newest.get(hello.connection, (-1, None))
        if epoch < hello.epoch:
            self._newest[hello.connection] = hello.epoch, link
            if earlier is not None:
                earlier.forsake()

    def release_in_turn(self, connections: list[bytes]) -> None:
        """Release these links, up to the first one that is not placed then (`wire.FOLLOW`)."""
        for each in connections:
            if each not in self._newest or not self._newest[each][1].follow():
                break

    def remove(self, client: OfProxy, hello: Hello) -> None:
        if self._newest.get(hello.connection) == (hello.epoch, client):
            del self._newest[hello.connection]
        self.links.pop(client, None)
        self.probes.pop(client, None)

    def has_login(self, proxy: bytes) -> bool:
        """Tell whether a link of a proxy is logged in now."""
        return any(each == proxy and link.has_login for link, each in self.links.items())

    def trusts(self, proxy: bytes) -> bool:
        return proxy in self._trusted

    def trust(self, proxy: bytes) -> None:
        """Tell a proxy the members from now on, because one of its clients has logged in."""
        if proxy not in self._trusted:
            self._trusted.add(proxy)
            for probe in [probe for probe, each in self.probes.items() if each == proxy]:
                probe.tell_status()

    def note_closed(self, hello: Hello) -> None:
        self._closed[hello.connection] = max(hello.epoch, self._closed.get(hello.connection, 0))
        if len(self._closed) > CLOSED_MAX:
            self._closed.popitem(last=False)

    def has_closed(self, hello: Hello) -> bool:
        return self._closed.get(hello.connection, -1) >= hello.worked

    def tick(self) -> None:
        """Call this once a second."""
        self._members = []
        self._trusted &= self._ids()
        self._asked = {proxy: tick for proxy, tick in self._asked.items() if tick == self._ticks}
        self._ticks += 1
        self._alone_s = 0 if self.links or self.probes else self._alone_s + 1
        self._keep_messages()
        self._subscriptions.tick(self._tick_links)

    def _tick_links(self) -> None:
        for link in list(self.links):
            link.tick()

    def _ids(self) -> set[bytes]:
        return {*self.links.values(), *self.probes.values()}

    def _keep_messages(self) -> None:
        is_wanted = not self._obstacle and self._alone_s < EXPECTED_S and not self.is_sharded
        self._subscriptions.keep_recent(self.newest_revision if is_wanted else None)

    def _refusal(self) -> str:
        return self._obstacle or (_SHARDED if self.is_sharded else "")

    def _addresses(self) -> list[str]:
        if not self._members and (configuration := self._replica.status().raft.configuration) is not None:
            self._members = [member.client for member in configuration.members if member.client]
        return self._members
