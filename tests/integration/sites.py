"""Two sites on one host: a relay in front of each port delays what comes from a process of the other site."""

import asyncio
import threading
from contextlib import suppress
from pathlib import Path


class Sites:
    def __init__(self, round_trip_s):
        self.processes = {}
        """The site of each process. Any other one is beside the node that it calls."""
        self.is_cut = False
        """Bytes between the sites get lost, and their connections stay silent for good."""
        self._delay_s = round_trip_s / 2
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._servers = []

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._run(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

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

        self._servers.append(self._run(asyncio.start_server(serve, public, port)))

    def _run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _close(self):
        # asyncio leaks a connection that is accepted but has not reached `serve` when its server closes.
        for listener in [each for server in self._servers for each in server.sockets]:
            self._loop.remove_reader(listener.fileno())
        for _ in range(5):
            await asyncio.sleep(0)
        for server in self._servers:
            server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._loop.shutdown_default_executor()

    async def _pass(self, reader, writer, is_far):
        under_way = asyncio.Queue()

        async def deliver():
            is_lost = False
            while True:
                due_s, data = await under_way.get()
                await asyncio.sleep(due_s - self._loop.time())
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
                under_way.put_nowait((self._loop.time() + self._delay_s * is_far, data))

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
