"""The deployment files of a sharded cluster, from those of an unsharded one.

`python -m tools.deployment 5` prints the Kubernetes manifest for five groups.
"""

import argparse
import re
from typing import Final

from respraft.config.schema import GROUPS_MAX
from tools.source import PROJECT

_UNIT_HEAD: Final = """\
# A systemd template for a sharded cluster: respraft@N is this host's node of group N.
# `make generate` derives it from respraft.service. Install as described there, and set node.per_host to the
# number of groups. In place of the last step:
#
#   cp conf/respraft@.service /etc/systemd/system/ && systemctl enable --now respraft@1 respraft@2 respraft@3
#
# Then run `respraft shard create` (docs/sharding.md). respraft@1 has the ports of respraft.service
# and takes over its data, so disable that unit first.

"""

_MANIFEST_HEAD: Final = """\
# A sharded cluster in Kubernetes, with a StatefulSet of three nodes for each group. `make generate` derives
# it from kubernetes.yaml, which explains the settings. For five groups: python -m tools.deployment 5
#
# Create the image and the secrets as described there, and set each `image` below. Then:
#
#   kubectl apply -f conf/kubernetes-sharded.yaml
#   kubectl rollout status statefulset -l app=respraft-sharded
#   kubectl exec respraft-g1-0 -- respraft shard create --password-file /secrets/client_password \\
#       {addresses}
#
# Clients in the same namespace connect to respraft-sharded:7001, in Cluster mode. Groups may share hosts.
# To grow, apply a manifest with more groups, and run `respraft shard add` and `rebalance` in the same way.
# Let Prometheus copy the pod label `group` to its targets.

"""


def unit_template() -> str:
    """Return conf/respraft@.service."""
    unit = _body("respraft.service")
    unit = _changed(unit, r"^Description=.*", r"\g<0>, group %i")
    unit = _changed(unit, r"^ExecStart=\S+ server", r"\g<0> --group %i")
    keep = "# The other groups have their Unix sockets there, too.\nRuntimeDirectoryPreserve=yes"
    return _UNIT_HEAD + _changed(unit, r"^RuntimeDirectory=.*", rf"\g<0>\n{keep}")


def sharded_manifest(groups: int = 3) -> str:
    """Return conf/kubernetes-sharded.yaml."""
    documents = _changed(_body("kubernetes.yaml"), r"^ *#.*\n", "").split("---\n")
    [for_clients] = [each for each in documents if "kind: Service\n" in each and "clusterIP" not in each]
    of_a_group = "---\n".join(each for each in documents if each != for_clients)
    parts, addresses = [_changed(for_clients, r"\brespraft\b", "respraft-sharded")], []
    for group in range(1, groups + 1):
        name = f"respraft-g{group}"
        text = _changed(of_a_group, r"respraft(?=-(settings|nodes|\d))|(?<=^  name: )respraft$", name)
        text = _changed(text, r"\{app: respraft\}", f'{{app: respraft-sharded, group: "{group}"}}')
        text = _changed(text, r"^kind: StatefulSet\nmetadata:\n", r"\g<0>  labels: {app: respraft-sharded}\n")
        parts.append(f"# Group {group}\n" + _changed(text, '"kubernetes"', f'"kubernetes-{group}"'))
        addresses.append(f"{name}-0.{name}-nodes:7001")
    return _MANIFEST_HEAD.format(addresses=" ".join(addresses)) + "---\n".join(parts)


def _body(name: str) -> str:
    """Return a file of conf/ without the instructions at its top."""
    return (PROJECT / "conf" / name).read_text(encoding="utf-8").partition("\n\n")[2]


def _changed(text: str, pattern: str, replacement: str) -> str:
    changed, count = re.subn(pattern, replacement, text, flags=re.MULTILINE)
    assert count, f"the file in conf/ no longer has {pattern}"
    return changed


def main() -> None:
    """Print the manifest for the number of groups on the command line."""
    parser = argparse.ArgumentParser(description="Print the Kubernetes manifest of a sharded cluster.")
    parser.add_argument("groups", type=int)
    groups = parser.parse_args().groups
    if not 1 <= groups <= GROUPS_MAX:
        parser.error(f"a cluster has 1 to {GROUPS_MAX} groups")
    print(sharded_manifest(groups), end="")


if __name__ == "__main__":
    main()
