"""The files for systemd, Kubernetes and containers are valid, and their configurations can be read."""

import re
import subprocess
import tomllib
from importlib import metadata
from pathlib import Path
from typing import Any, Final

import kubernetes_validate  # type: ignore[import-untyped]
import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from respraft.cli.main import make_parser
from respraft.cli.proxy.options import LOOPBACK
from respraft.config.loader import parse
from respraft.config.values import parse_address
from respraft.net.listener import IDLE_S, PROBES
from respraft.net.url import DEFAULT_PORT

PROJECT: Final = Path(__file__).resolve().parents[2]
CONF: Final = PROJECT / "conf"
KUBERNETES: Final[list[dict[str, Any]]] = list(yaml.safe_load_all((CONF / "kubernetes.yaml").read_text()))
SHARDED: Final[list[dict[str, Any]]] = list(
    yaml.safe_load_all((CONF / "kubernetes-sharded.yaml").read_text())
)
SIDECAR: Final[dict[str, Any]] = yaml.safe_load((CONF / "kubernetes-proxy.yaml").read_text())


def named(kind: str) -> dict[str, Any]:
    return next(each for each in KUBERNETES if each["kind"] == kind)


@pytest.mark.parametrize(
    "resource",
    [*KUBERNETES, *SHARDED, SIDECAR],
    ids=lambda each: f"{each['kind']} {each['metadata']['name']}",
)
def test_kubernetes_accepts_each_resource(resource: dict[str, Any]) -> None:
    kubernetes_validate.validate(resource, "1.31", strict=True)


def test_only_the_service_for_clients_selects_the_pods_of_several_groups() -> None:
    pods = {
        each["metadata"]["name"]: each["spec"]["template"]["metadata"]["labels"]
        for each in KUBERNETES + SHARDED
        if each["kind"] == "StatefulSet"
    }
    for each in SHARDED:
        if selector := each.get("spec", {}).get("selector"):
            wanted = selector.get("matchLabels", selector).items()
            selected = [name for name, labels in pods.items() if wanted <= labels.items()]
            own = each["metadata"]["name"].removesuffix("-nodes")
            assert selected == ([f"respraft-g{n}" for n in (1, 2, 3)] if own == "respraft-sharded" else [own])


def test_each_pod_has_a_configuration(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    template = named("ConfigMap")["data"]["respraft.toml"]
    (tmp_path / "respraft.toml").write_text(template)
    for secret in ("client_password", "cluster_secret"):
        (tmp_path / secret).write_text("0123456789abcdef0123456789abcdef\n")
    [container] = named("StatefulSet")["spec"]["template"]["spec"]["containers"]
    command = container["args"][0].partition("> /tmp")[0].replace("/config", str(tmp_path))
    for pod in range(3):
        monkeypatch.setenv("HOSTNAME", f"respraft-{pod}")
        text = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True).stdout
        config = parse(text.replace("/secrets", str(tmp_path)))
        assert config.node.id == pod + 1
        assert len(config.cluster.members) == 3


@pytest.mark.requires_tool("systemd-analyze")
@pytest.mark.parametrize("name", ["respraft.service", "respraft@.service", "respraft-proxy.service"])
def test_systemd_accepts_the_unit(tmp_path: Path, name: str) -> None:
    text = (CONF / name).read_text().replace("/opt/respraft/bin/respraft", "/bin/true")
    (tmp_path / name).write_text(text)
    unit = tmp_path / name.replace("@", "@2")
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.requires_tool("systemd-analyze")
def test_systemd_accepts_the_socket_of_the_proxy_with_its_service(tmp_path: Path) -> None:
    units = [tmp_path / f"respraft-proxy.{kind}" for kind in ("socket", "service")]
    for unit in units:
        text = (CONF / unit.name).read_text().replace("/opt/respraft/bin/respraft", "/bin/true")
        unit.write_text(re.sub(r"^#(?=\w+=)", "", text, flags=re.MULTILINE))
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_the_socket_of_the_proxy_has_its_default_addresses_and_options() -> None:
    settings = re.findall(r"^(\w+)=(.*)$", (CONF / "respraft-proxy.socket").read_text(), re.MULTILINE)
    addresses = [parse_address(value) for name, value in settings if name == "ListenStream"]
    assert addresses == [(host, DEFAULT_PORT) for host in LOOPBACK]
    keepalive = [int(dict(settings)[f"KeepAlive{name}"]) for name in ("TimeSec", "IntervalSec", "Probes")]
    assert keepalive == [IDLE_S, IDLE_S // PROBES, PROBES]


def test_the_constraints_pin_an_allowed_version_of_each_package_of_a_node() -> None:
    lines = (PROJECT / "constraints.txt").read_text().splitlines()
    pinned = dict(line.split("==") for line in lines if not line.startswith("#"))
    needed = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]["dependencies"]
    assert all(re.match(r"[\w-]+[>=]=", each) for each in needed), "`make test-lowest` needs a lower bound"
    while needed:
        package = Requirement(needed.pop())
        if package.marker is None or package.marker.evaluate({"extra": ""}):
            assert pinned[canonicalize_name(package.name)] in package.specifier
            needed += metadata.requires(package.name) or []


def test_one_container_builds_the_image_and_each_announces_its_published_port() -> None:
    services = yaml.safe_load((CONF / "compose.yaml").read_text())["services"]
    nodes = {name: each for name, each in services.items() if each["image"] == "respraft"}
    assert [name for name, each in nodes.items() if "build" in each] == ["node-1"]
    for name, each in nodes.items():
        client = tomllib.loads((CONF / f"containers/{name}.toml").read_text())["client"]
        assert f"{client['announce']}:{client['listen'].rpartition(':')[2]}" in each["ports"]


@pytest.mark.parametrize("name", ["compose.yaml", "compose-proxy.yaml"])
def test_up_for_one_service_of_compose_builds_no_image_anew_and_replaces_no_other_node(name: str) -> None:
    for service in yaml.safe_load((CONF / name).read_text())["services"].values():
        assert set(service.get("depends_on", ())) <= {"proxy"}
        assert service.get("pull_policy") == ("never" if service["image"] == "respraft" else None)
        assert service["restart"] == "unless-stopped"
        assert "ulimits" not in service  # Under a lower hard limit, the container would not start.


def test_the_unit_of_the_proxy_has_valid_arguments_and_waits_for_the_drain() -> None:
    text = (CONF / "respraft-proxy.service").read_text()
    settings = dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
    [(name, value)] = re.findall(rf"echo '(\w+)=(.*)' > {settings['EnvironmentFile']}\n", text)
    arguments = make_parser().parse_args(settings["ExecStart"].replace(f"${name}", value).split()[1:])
    assert arguments.drain_timeout < int(settings["TimeoutStopSec"])


def test_the_proxy_of_compose_names_the_nodes_and_shares_only_a_socket() -> None:
    services = yaml.safe_load((CONF / "compose-proxy.yaml").read_text())["services"]
    arguments = make_parser().parse_args(services["proxy"]["command"].split())
    members = tomllib.loads((CONF / "containers/node-1.toml").read_text())["cluster"]["members"]
    assert arguments.addresses == [each["client"] for each in members]
    # After a reboot, Docker gives up on a container if the one whose namespace it joins is not yet running.
    assert not any({"network_mode", "pid", "ipc"} & set(each) for each in services.values())
    assert not (arguments.port or arguments.bind)
    directory = Path(arguments.unixsocket).parent
    assert services["proxy"]["volumes"] == [f"proxy:{directory}"]
    assert services["application"]["volumes"] == [f"proxy:{directory}:ro"]
    assert (
        f"--owner=respraft --group=respraft --mode=0755 {directory}\n" in (PROJECT / "Dockerfile").read_text()
    )


@pytest.mark.parametrize("name", ["compose.yaml", "compose-proxy.yaml"])
def test_the_commands_in_a_compose_file_name_their_files(name: str) -> None:
    assert not re.findall(r"docker compose (?!-f conf/compose.yaml).*", (CONF / name).read_text())


def test_the_sidecar_names_the_nodes_and_is_probed_where_it_listens() -> None:
    pod = SIDECAR["spec"]["template"]["spec"]
    [proxy] = pod["initContainers"]
    arguments = make_parser().parse_args(proxy["args"])
    assert arguments.addresses == re.findall(r'client = "(\S+)"', named("ConfigMap")["data"]["respraft.toml"])
    [port] = proxy["ports"]
    assert arguments.http_listen == f"*:{port['containerPort']}"
    assert {proxy[probe]["httpGet"]["port"] for probe in ("startupProbe", "livenessProbe")} == {port["name"]}
    assert f"-p {arguments.port} " in pod["containers"][0]["command"][-1]
    assert 2 * arguments.buffer_bytes_max <= int(proxy["resources"]["limits"]["memory"].rstrip("Mi")) << 20
