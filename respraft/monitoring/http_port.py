"""The HTTP port of a node: its health checks, /metrics and the status page."""

from respraft.monitoring.collector import Collector
from respraft.monitoring.http import HttpServer
from respraft.monitoring.status_page import StatusPage
from respraft.node.preflight import naming_address
from respraft.runtime.services import Service
from respraft.server.server import Server
from respraft.status import metrics


class HttpPort(Service):
    name = "HTTP port"

    def __init__(self, server: Server, collector: Collector, page: StatusPage) -> None:
        self._node = node = server.node
        self._http = HttpServer(
            live=lambda: (True, "alive"),
            ready=node.replica.readiness.check,
            serving=server.check_serving,
            metrics=metrics.render,
            page=page if node.config.http.status_page else None,
        )
        metrics.before_render.append(collector.update)

    async def open(self) -> None:
        if (config := self._node.config.http).listen:
            with naming_address("http.listen", config.listen):
                await self._http.start(config, self._node.certificates)

    async def stop(self) -> None:
        await self._http.close()
