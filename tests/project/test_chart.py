"""The Helm chart renders valid resources, refuses bad values, and fits over the released manifests."""

import subprocess
from pathlib import Path
from typing import Any, Final

import kubernetes_validate  # type: ignore[import-untyped]
import pytest
import yaml

from respraft.config.environment import VARIABLES
from respraft.config.schema import GROUPS_MAX
from respraft.raft.membership import MEMBERS_MAX
from tests.integration.releases import previous_code
from tools.deployment import CHART, rendered

pytestmark = pytest.mark.requires_tool("helm")

MANY: Final = (
    "nodes=5,groups=2,featureLevelMax=4,storage.className=fast,serviceAccount=own,imagePullSecrets={own}",
    "tls.secret=own,tls.client=required,tls.peer=optional,tls.verifyClients=true",
    "backup.url=s3://bucket/a,backup.secret=aws,backup.archive=true,backup.intervalSeconds=2592000",
    "spread.hosts=preferred,spread.zones=required,nodeSelector.disk=ssd,tolerations[0].operator=Exists",
    "backup.caSecret=authority,backup.verifySchedule=@daily,tools.enabled=true,tools.size=1Ti",
    "monitoring.podMonitor=true,env.RESPRAFT_HTTP_LISTEN=0.0.0.0:7201",
)
OTHERS: Final = (
    "backup.claim=own,spread.hosts=off,spread.zones=preferred,monitoring.annotations=false",
    "restore.from=/backups,restore.until=2026-05-01 14:30 Europe/Berlin",
)


def stateful_sets(text: str) -> dict[str, Any]:
    return {
        each["metadata"]["name"]: each["spec"]
        for each in yaml.safe_load_all(text)
        if each["kind"] == "StatefulSet"
    }


@pytest.mark.parametrize("values", [MANY, OTHERS], ids=["many", "others"])
def test_helm_and_kubernetes_accept_the_chart(values: tuple[str, ...]) -> None:
    subprocess.run(["helm", "lint", "--strict", CHART, "--set", ",".join(values)], check=True)
    for resource in yaml.safe_load_all(rendered(*values)):
        if resource["kind"] != "PodMonitor":
            kubernetes_validate.validate(resource, "1.31", strict=True)


def test_values_become_settings_that_exist() -> None:
    [container] = stateful_sets(rendered(*MANY))["respraft-g2"]["template"]["spec"]["containers"]
    variables = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    assert variables.pop("AWS_CA_BUNDLE") == "/bucket-ca/ca.crt"
    settings = {VARIABLES[name]: value for name, value in variables.items()}
    wanted = {
        "backup.directory": "s3://bucket/a",
        "backup.interval_s": "2592000",
        "client.announce": "$(POD_NAME).respraft-g2-nodes:7001",
        "client.tls": "required",
        "cluster.feature_level_max": "4",
        "http.listen": "0.0.0.0:7201",
        "node.drain_ms": "8000",
        "peer.tls": "optional",
    }
    assert {name: settings[name] for name in wanted} == wanted


@pytest.mark.parametrize("name", ["no", "true", "123"])
def test_names_that_yaml_would_misread_stay_text(name: str) -> None:
    keys = f"""image secret serviceAccount imagePullSecrets[0] storage.className tls.secret backup.secret
        backup.caSecret backup.claim backup.verifySchedule env.{name} nodeSelector.{name}""".split()
    words = ["helm", "template", name, str(CHART), "--set=tools.enabled=true,tls.peer=required"]
    words += [f"--set-string={key}={name}" for key in keys]
    for resource in yaml.safe_load_all(subprocess.check_output(words)):
        kubernetes_validate.validate(resource, "1.31", strict=True)


def test_a_group_that_restores_runs_no_node_and_no_probe_ends_it() -> None:
    sets = stateful_sets(rendered(*MANY, "restore.from=s3://old/a b,restore.before=7.10,restore.groups={2}"))
    assert sets["respraft-g1"] == stateful_sets(rendered(*MANY))["respraft-g1"]
    [container] = sets["respraft-g2"]["template"]["spec"]["containers"]
    assert [key for key in container if key.endswith("Probe")] == ["readinessProbe"]
    assert "respraft server" not in container["args"][0]
    assert container["args"][2:] == ["s3://old/a b", "--before=7.10"]


def test_reused_values_of_an_earlier_chart_may_lack_keys() -> None:
    assert rendered("restore=null,tools=null,backup.verifySchedule=null,backup.caSecret=null") == rendered()


def test_the_tools_reach_the_bucket_but_have_no_setting_of_a_node() -> None:
    resources = yaml.safe_load_all(rendered(*MANY, "env.AWS_REGION=here"))
    [pod] = [each["spec"]["template"] for each in resources if each["kind"] == "Deployment"]
    [container] = pod["spec"]["containers"]
    variables = {each["name"]: each["value"] for each in container["env"]}
    assert variables == {"RESPRAFT_CONFIG": "", "AWS_CA_BUNDLE": "/bucket-ca/ca.crt", "AWS_REGION": "here"}
    assert container["envFrom"] == [{"secretRef": {"name": "aws"}}]


def test_growing_changes_no_pod() -> None:
    before, after = (
        stateful_sets(rendered(each))["respraft-g1"] for each in ("groups=1", "groups=2,nodes=5")
    )
    assert after == {**before, "replicas": 5}


@pytest.mark.parametrize(
    "value",
    [
        "nodes=2",
        f"nodes={MEMBERS_MAX + 1}",
        f"groups={GROUPS_MAX + 1}",
        "replicas=5",
        "secret=",
        "storage.size=20GB",
        "resources.limits.memory=512m",
        "tls.peer=true",
        "tls.peer=required",
        "tls.secret=unused",
        "tls.verifyClients=true",
        "backup.url=/tmp",
        "backup.archive=true",
        "backup.verifySchedule=@daily",
        "backup.url=s3://bucket,backup.claim=own",
        "spread.zones=3",
        "restore.from=/data/old",
        "restore.from=/backups",
        "restore.until=2026-05-01T14:30:05Z",
        "restore.from=s3://bucket,restore.until=10 minutes ago",
        "restore.from=s3://bucket,restore.until=2026-05-01T14:30:05Z,restore.before=7.1",
        "restore.from=s3://bucket,restore.before=7.1,groups=2",
        "restore.from=s3://bucket/one.backup,groups=2",
        "restore.from=s3://bucket,restore.groups={3},groups=2",
    ],
)
def test_a_bad_value_is_refused_by_its_name(value: str) -> None:
    with pytest.raises(ValueError, match=value.partition("=")[0].partition(".")[0]):
        rendered(value)


def test_a_released_stateful_set_is_changed_in_place_and_restarts_no_pod(tmp_path: Path) -> None:
    for path in previous_code(tmp_path, ("conf",)).glob("conf/kubernetes*.yaml"):
        present = stateful_sets((CHART.parent / path.name).read_text())
        for name, old in stateful_sets(path.read_text()).items():
            assert present[name]["updateStrategy"]["type"] == "OnDelete"
            for immutable in ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"):
                assert present[name][immutable] == old[immutable]
