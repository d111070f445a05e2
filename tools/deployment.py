"""The derived deployment files: the manifests from the Helm chart, and the systemd template from the unit.

`python -m tools.deployment 5` prints the Kubernetes manifest for five groups.
"""

import argparse
import re
import shutil
import subprocess
from typing import Final

from respraft.config.schema import GROUPS_MAX
from tools.source import PROJECT

CHART: Final = PROJECT / "conf/helm"

_UNIT_HEAD: Final = """\
# A systemd template for a sharded cluster: respraft@N is this host's node of group N.
# `make generate` derives it from respraft.service. Install as described there, and set node.per_host to the
# number of groups. For a new cluster, in place of the last two steps:
#
#   respraft docs conf/respraft@.service > /etc/systemd/system/respraft@.service
#   systemctl enable --now respraft@1 respraft@2 respraft@3
#
# Then run `respraft shard create` (docs/sharding.md).
#
# If respraft.service runs already, respraft@1 takes over its ports and its data. A node with a group serves
# only in a sharded cluster, so keep this order:
#
#   1. Once, while respraft.service runs:  respraft shard enable HOST:PORT     (try --dry-run first)
#   2. On each host:                       save this file with `respraft docs`, as above
#   3. On one host at a time:              systemctl disable --now respraft
#                                          systemctl enable --now respraft@1   (then wait for /servez)
#   4. On each host:                       systemctl enable --now respraft@2 respraft@3
#   5. Run `respraft shard add` for each new group. Switch the clients to Cluster mode.
#   6. Run `respraft shard rebalance`.

"""

_MANIFEST_HEAD: Final = """\
# Three nodes in Kubernetes. `make generate` derives this file from the Helm chart in conf/helm.
# First create the image and the secrets:
#
#   docker build -t respraft .            # and push it to your registry; then set `image` below
#   kubectl create secret generic respraft \\
#       --from-literal=client_password=$(openssl rand -hex 32) \\
#       --from-literal=cluster_secret=$(openssl rand -hex 32)
#   kubectl apply -f conf/kubernetes.yaml
#
# Clients in the same namespace connect to respraft:7001. All nodes take reads and writes.
# Keep your copy of this file, and make each change in it: `kubectl apply` undoes other changes.
#
#   to                     do
#   grow                   raise `replicas`, and apply
#   shrink                 `respraft member remove` for the last pods, then lower `replicas`, and apply
#   change the pods        apply, then run: sh conf/helm/roll.sh respraft
#   replace a lost volume  nothing: the pod joins as a new member, if the others have a quorum
#
# docs/kubernetes.md has the steps, also for upgrades and for the loss of the quorum.

"""

_SHARDED_HEAD: Final = """\
# A sharded cluster in Kubernetes, with a StatefulSet of three nodes for each group. `make generate` derives
# it from the Helm chart. For five groups: helm template respraft conf/helm --set groups=5
#
# Create the image and the secrets as described in kubernetes.yaml, and set each `image` below. Then:
#
#   kubectl apply -f conf/kubernetes-sharded.yaml
#   kubectl wait pod -l app=respraft-sharded --for=jsonpath='{{.status.phase}}'=Running --timeout=10m
#   kubectl exec respraft-g1-0 -- respraft shard create --password-file /secrets/client_password \\
#       {addresses}
#   kubectl wait pod -l app=respraft-sharded --for=condition=Ready --timeout=10m
#
# Repeat `shard create` if a group has no leader yet. A pod is ready only while its group is in the cluster,
# so no client reaches a group that waits for `shard create`, `add` or `repair`.
#
# Clients in the same namespace connect to respraft-sharded:7001, in Cluster mode. Groups may share hosts.
# To grow, apply a manifest with more groups, and run `respraft shard add` and `rebalance` in the same way.
# After a change of the pods, run: sh conf/helm/roll.sh respraft-sharded
# Let Prometheus copy the pod label `group` to its targets.

"""


def unit_template() -> str:
    """Return conf/respraft@.service."""
    unit = _body("respraft.service")
    unit = _changed(unit, r"^Description=.*", r"\g<0>, group %i")
    unit = _changed(unit, r"^ExecStart=\S+ server", r"\g<0> --group %i")
    keep = "# The other groups have their Unix sockets there, too.\nRuntimeDirectoryPreserve=yes"
    return _UNIT_HEAD + _changed(unit, r"^RuntimeDirectory=.*", rf"\g<0>\n{keep}")


def manifest() -> str:
    """Return conf/kubernetes.yaml."""
    return _MANIFEST_HEAD + rendered()


def sharded_manifest(groups: int = 3) -> str:
    """Return conf/kubernetes-sharded.yaml."""
    addresses = " ".join(f"respraft-g{n}-0.respraft-g{n}-nodes:7001" for n in range(1, groups + 1))
    return _SHARDED_HEAD.format(addresses=addresses) + _changed(rendered(f"groups={groups}"), r"^ *#.*\n", "")


def rendered(*values: str) -> str:
    """Return the resources of the chart for values such as `nodes=5`. Raise ValueError if it refuses them."""
    words = ["helm", "template", "respraft", str(CHART), *(f"--set={each}" for each in values)]
    done = subprocess.run(words, capture_output=True, text=True)
    if done.returncode:
        raise ValueError(done.stderr)
    # Versions of Helm differ in their empty lines.
    return _changed(done.stdout, r"^(# Source: .*)?\n", "").removeprefix("---\n")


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
    if not shutil.which("helm"):
        parser.error("helm is missing. Install it, and put it on PATH")
    print(sharded_manifest(groups), end="")


if __name__ == "__main__":
    main()
