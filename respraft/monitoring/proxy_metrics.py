"""The metrics of `respraft proxy`. They are read from the proxy when somebody asks.

Their names differ from those of a node, so that no alert or dashboard takes a proxy for a node.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from prometheus_client import CollectorRegistry, Metric, ProcessCollector, generate_latest
from prometheus_client.registry import Collector

from respraft.output_buffer import dropped_lines
from respraft.proxy.environment import Limits
from respraft.proxy.proxy import Proxy
from respraft.proxy.wire import Cause
from respraft.version import VERSION


@dataclass(frozen=True, slots=True)
class Figure:
    """One metric."""

    name: str
    meaning: str
    read: Callable[[Proxy, Limits], float | Mapping[str, float]]
    """Returns the value, or one for each value of the label."""
    label: str = ""

    @property
    def kind(self) -> str:
        """Its type in Prometheus."""
        return "counter" if self.name.endswith("_total") else "gauge"


FIGURES: Final = (
    Figure(
        "respraft_proxy_is_ready",
        "1 if the proxy has a ready node, and does not drain: /readyz answers 200.",
        lambda proxy, _: proxy.check()[0],
    ),
    Figure("respraft_proxy_clients", "Open connections of clients.", lambda proxy, _: len(proxy.connections)),
    Figure(
        "respraft_proxy_clients_max",
        "The limit on clients: --max-clients, or what the limit on open files allows.",
        lambda _, limits: limits.clients_max,
    ),
    Figure(
        "respraft_proxy_waiting_clients",
        "Connections that have no node now. Those that are not idle are closed after --timeout.",
        lambda proxy, _: proxy.waiting,
    ),
    Figure(
        "respraft_proxy_buffered_bytes",
        "Bytes in the buffers of all connections.",
        lambda proxy, _: proxy.buffered_bytes,
    ),
    Figure(
        "respraft_proxy_buffered_bytes_max",
        "The limit on these bytes: --buffer-bytes-max.",
        lambda _, limits: limits.buffer_bytes_max,
    ),
    Figure(
        "respraft_proxy_connections_accepted_total",
        "Connections of clients that the proxy has accepted.",
        lambda proxy, _: proxy.counters.accepted,
    ),
    Figure(
        "respraft_proxy_connections_refused_total",
        "Connections that the proxy has refused with an error, for example at the limit on clients.",
        lambda proxy, _: proxy.counters.refused,
    ),
    Figure(
        "respraft_proxy_connections_resumed_total",
        "Number of times that a connection has continued after the loss of its node. If this grows while no "
        "node fails, look at the network, and at the event loop lag of the nodes.",
        lambda proxy, _: proxy.counters.resumed,
    ),
    Figure(
        "respraft_proxy_connections_closed_total",
        f"Connections that have ended. The causes are {', '.join(repr(each.value) for each in Cause)}.",
        lambda proxy, _: {each.value: proxy.counters.closed[each] for each in Cause},
        "cause",
    ),
    Figure(
        "respraft_proxy_node_is_usable",
        "1 if the node at this address answers and is ready. With a sum below 2, the proxy has no node to "
        "change to.",
        lambda proxy, _: {node.address: node.is_usable for node in proxy.nodes},
        "address",
    ),
    Figure(
        "respraft_proxy_node_is_current",
        "1 for the node that gets new connections.",
        lambda proxy, _: {node.address: node is proxy.nodes.current for node in proxy.nodes},
        "address",
    ),
    Figure(
        "respraft_proxy_node_round_trip_seconds",
        "Round trip to each usable node.",
        lambda proxy, _: {node.address: node.round_trip_s for node in proxy.nodes if node.is_usable},
        "address",
    ),
    Figure(
        "respraft_proxy_stderr_dropped_lines_total",
        "Lines of the log that were dropped, because stderr was blocked or could not be written.",
        lambda *_: dropped_lines(),
    ),
    Figure(
        "respraft_proxy_build_info", "Always 1. The label is the version.", lambda *_: {VERSION: 1}, "version"
    ),
)


def render(proxy: Proxy, limits: Limits) -> bytes:
    """Return all metrics in the Prometheus text format."""
    registry = CollectorRegistry()
    registry.register(_Figures(proxy, limits))
    ProcessCollector(registry=registry)
    return generate_latest(registry)


class _Figures(Collector):
    def __init__(self, proxy: Proxy, limits: Limits) -> None:
        self._proxy = proxy
        self._limits = limits

    def collect(self) -> Iterator[Metric]:
        for figure in FIGURES:
            metric = Metric(figure.name.removesuffix("_total"), figure.meaning, figure.kind)
            values = figure.read(self._proxy, self._limits)
            if isinstance(values, Mapping):
                for label, value in values.items():
                    metric.add_sample(figure.name, {figure.label: label}, value)
            else:
                metric.add_sample(figure.name, {}, values)
            yield metric
