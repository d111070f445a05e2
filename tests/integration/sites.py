"""Two sites on one host: a relay in front of each port delays what comes from a process of the other site."""

import asyncio
import time
from contextlib import suppress
from pathlib import Path

from tests.integration.server_thread import ServerThread


class Sites(ServerThread):
    def __init__(self, round_trip_s):
        super().__init__("sites")
        self.processes = {}
        """The site of each process. Any other one is beside the node that it calls."""
        self.is_cut = False
        """Bytes between the sites get lost, and their connections stay silent for good."""
        self._delay_s = round_trip_s / 2

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def relay(self, site, public, own, port):
        """Pass connections to a port of the host `public` on to the same port of the host `own`."""

        async def serve(reader, writer):
            with suppress(OSError, asyncio.CancelledError):
                is_far = await asyncio.to_thread(
                    self._is_far, site, writer.get_extra_info("peername")[1], port
                )
                await asyncio.sleep(2 * self._delay_s * is_far)  # The handshake of TCP.
                if is_far and self.is_cut:
                    await reader.read()
                else:
                    from_node, to_node = await asyncio.open_connection(own, port)
                    try:
                        await asyncio.gather(
                            self._pass(reader, to_node, is_far), self._pass(from_node, writer, is_far)
                        )
                    finally:
                        to_node.close()
            writer.close()

        self.listen(serve, public, port)

    async def _pass(self, reader, writer, is_far):
        under_way = asyncio.Queue()

        async def deliver():
            is_lost = False
            while True:
                due_s, data = await under_way.get()
                await asyncio.sleep(due_s - time.monotonic())
                is_lost |= is_far and self.is_cut
                if not data:
                    return is_lost or writer.close()
                if not (is_lost or writer.is_closing()):
                    writer.write(data)

        async def take():
            data = True
            while data:
                data = b""
                with suppress(OSError):
                    data = await reader.read(1 << 16)
                under_way.put_nowait((time.monotonic() + self._delay_s * is_far, data))

        await asyncio.gather(take(), deliver())

    def _is_far(self, site, from_port, to_port):
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        ends = f":{from_port:04X}", f":{to_port:04X}"
        sockets = {f"socket:[{row[9]}]" for row in rows if (row[1][-5:], row[2][-5:]) == ends}
        for pid in [pid for pid, its_site in list(self.processes.items()) if its_site != site]:
            with suppress(OSError):
                for file in Path(f"/proc/{pid}/fd").iterdir():
                    with suppress(OSError):
                        if str(file.readlink()) in sockets:
                            return True
        return False
