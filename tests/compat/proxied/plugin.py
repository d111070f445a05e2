"""The option --proxy of pytest. Only a run that has it imports `server.py`."""

from collections import Counter

import pytest

from tests.compat.proxied.exceptions import CONVERSATIONS


def pytest_addoption(parser):
    parser.addoption(
        "--proxy",
        choices=("steady", "changing"),
        help="run only differential tests, through a proxy that keeps its node or changes it again and again",
    )


def pytest_collection_modifyitems(config, items):
    if config.getoption("--proxy"):
        config.hook.pytest_deselected(items=[item for item in items if "proxied" not in item.fixturenames])
        items[:] = [item for item in items if "proxied" in item.fixturenames]


@pytest.fixture(scope="module")
def proxy_and_relays(pytestconfig, tmp_path_factory):
    from tests.compat.proxied.server import behind_proxy

    changing = pytestconfig.getoption("--proxy") == "changing"
    with behind_proxy(tmp_path_factory.mktemp("proxied"), changing=changing) as started:
        yield started


@pytest.fixture
def proxied(request):
    """With --proxy, the server to compare with Redis. Otherwise None."""
    if not request.config.getoption("--proxy"):
        yield None
        return
    from tests.compat.proxied.server import Proxied

    proxy, relays = request.getfixturevalue("proxy_and_relays")
    before = _counts(relays)
    stays = request.node.name in [f"test_replies_are_those_of_redis[{title}]" for title in CONVERSATIONS]
    if relays is not None:
        relays.are_all_open = stays
    with Proxied(proxy, None if stays else relays) as server:
        server.rng.seed(f"{request.node.name} {request.config.getoption('--hypothesis-seed')}")
        yield server
    request.node.user_properties.append(("relays", dict(_counts(relays) - before)))


def _counts(relays):
    if relays is None:
        return Counter()
    changes = {f"changes of node: {moment.value}": count for moment, count in list(relays.changes.items())}
    return Counter({**changes, "connections resumed on another node": relays.moved})


def pytest_terminal_summary(terminalreporter):
    total = Counter()
    for report in terminalreporter.getreports(""):
        total.update(dict(report.user_properties).get("relays", {}))
    for name, count in sorted(total.items()):
        terminalreporter.write_line(f"{count:7} {name}")
