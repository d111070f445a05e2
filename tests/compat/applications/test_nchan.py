"""Nchan, the pub/sub module of nginx, from Debian's packages."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Final

import pytest

from tests.compat.applications.trial import Trial
from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.proxy.harness import ProxyProcess, addresses_of

PACKAGES: Final = ("nginx", "libnginx-mod-nchan")
SPOOL: Final = Path("/var/lib/nginx/body")
"""Nchan needs it, whatever its configuration says. nginx gives it to its user, so that must be Debian's."""
MESSAGES: Final = [f"message {number}" for number in range(20)]

CONFIGURATION: Final = """
load_module {root}/usr/lib/nginx/modules/ngx_nchan_module.so;
user www-data;
daemon off;
pid nginx.pid;
error_log stderr notice;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    upstream store {{
        nchan_redis_server redis://{host}:{store};
        nchan_redis_command_timeout 60s;
    }}
    server {{
        listen {host}:{port};
        location ~ ^/pub/(.+)$ {{
            nchan_publisher; nchan_channel_id $1; nchan_redis_pass store; nchan_message_buffer_length 100;
        }}
        location ~ ^/sub/(.+)$ {{
            nchan_subscriber eventsource; nchan_channel_id $1; nchan_redis_pass store;
        }}
    }}
}}
"""


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpack the packages, and return where. An installation would add a service to the host."""
    if shutil.which("apt-get") is None:
        pytest.skip("apt-get is missing: nginx and Nchan come from Debian")
    try:
        SPOOL.mkdir(parents=True, exist_ok=True)
    except PermissionError:
        pytest.skip(f"Nchan needs a directory: sudo mkdir -p {SPOOL}")
    root = tmp_path_factory.mktemp("nginx")
    ended = subprocess.run(["apt-get", "download", *PACKAGES], cwd=root, check=False)
    assert ended.returncode == 0, "the download has failed. Run `apt-get update`, and try again"
    for package in root.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    return root


@pytest.fixture
def trial(tmp_path: Path, route: str) -> Iterator[Trial]:
    settings = merged(PATIENT, STEADY, {"client": {"standalone": "yes" if route == "setting" else "no"}})
    with (
        Cluster(tmp_path / "nodes", settings=settings) as cluster,
        closing(Trial(cluster.start().wait_for_features(), tmp_path)) as trial,
    ):
        yield trial


@pytest.mark.parametrize("route", ["setting", "proxy"])
def test_each_message_reaches_another_nginx_once_and_is_stored(trial: Trial, root: Path, route: str) -> None:
    with ExitStack() as stack:
        stores = [trial.cluster.nodes[each].client_port for each in trial.cluster.followers()]
        if route == "proxy":
            stores = [stack.enter_context(ProxyProcess(addresses_of(trial.cluster))).wait_usable(3).port] * 2
        first, second = (start_nginx(trial, root, store) for store in stores)
        events = request(stack, second, "/sub/news", accept="text/event-stream")
        eventually(lambda: subscribers(first) == 1, what="the subscriber of the other nginx")
        for message in MESSAGES:
            if message == MESSAGES[10]:
                trial.kill_leader()
            assert request(stack, first, "/pub/news", message).status in (201, 202)
            assert next_event(events) == message
        stored = request(stack, start_nginx(trial, root, stores[0]), "/sub/news", accept="text/event-stream")
        assert [next_event(stored) for _ in MESSAGES] == MESSAGES
        assert "[alert]" not in trial.output() and "[error]" not in trial.output()


def start_nginx(trial: Trial, root: Path, store: int) -> int:
    """Return the port of a new nginx, when it has connected to the port `store`."""
    [port] = free_ports(1)
    home = trial.directory / f"nginx-{port}"
    home.mkdir()
    (home / "nginx.conf").write_text(CONFIGURATION.format(root=root, host=LOOPBACK, store=store, port=port))
    trial.start(f"{root}/usr/sbin/nginx", "-p", str(home), "-c", "nginx.conf", "-e", "stderr")
    eventually(lambda: trial.all_run() and subscribers(port) is not None, what="nginx")
    return port


def subscribers(port: int) -> int | None:
    """Return how many subscribers the channel has. None: this nginx is not ready."""
    with suppress(ConnectionError), ExitStack() as stack:
        response = request(stack, port, "/pub/news")
        return json.load(response)["subscribers"] if response.status == 200 else {404: 0}.get(response.status)
    return None


def request(
    stack: ExitStack, port: int, path: str, body: str = "", accept: str = "text/json"
) -> HTTPResponse:
    connection = stack.enter_context(closing(HTTPConnection(LOOPBACK, port, timeout=60)))
    connection.request("POST" if body else "GET", path, body or None, {"Accept": accept})
    return stack.enter_context(connection.getresponse())


def next_event(events: HTTPResponse) -> str:
    return next(line for line in events if line.startswith(b"data: ")).decode().removeprefix("data: ").strip()
