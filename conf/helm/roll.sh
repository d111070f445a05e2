#!/bin/sh
# Replace the pods that have an old image or old settings, one at a time, without losing a quorum.
#
#   sh conf/helm/roll.sh APP [OPTION OF KUBECTL ...]
#
# APP is the label `app` of the StatefulSets, such as respraft or respraft-sharded. You can stop the script at any
# time, and run it again.
set -eu
app=${1:?give the label app of the StatefulSets, such as respraft}
shift

said=
say() {
    [ "$1" = "$said" ] || echo "$1"
    said=$1
}

# Of all that tells the number of voters, only the metrics need neither a password nor a certificate.
metrics='import http.client as h; c = h.HTTPConnection("127.0.0.1:7201", timeout=10)
c.request("GET", "/metrics"); print(c.getresponse().read().decode())'

# Replace at most one pod of the StatefulSet $name. Set $finished if all are new and ready.
step() {
    state=$(kubectl get statefulset "$name" "$@" -o jsonpath='{.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.spec.replicas},{.status.updatedReplicas},{.status.availableReplicas},{.spec.selector.matchLabels.group}')
    IFS=, read -r namespace generation observed revision replicas updated available group <<END
$state
END
    [ "$generation" = "$observed" ] || return 0
    if [ "$updated" = "$replicas" ] && [ "$available" = "$replicas" ]; then
        finished=yes
        return
    fi

    # An unready pod comes first, because the change may be its cure.
    old=$(kubectl get pods "$@" -l "app=$app${group:+,group=$group},controller-revision-hash!=$revision" \
        -o jsonpath='{range .items[*]}{.status.conditions[?(@.type=="Ready")].status},{.metadata.name},{.metadata.uid},{.metadata.deletionTimestamp}{"\n"}{end}')
    IFS=, read -r ready pod uid ending <<END
$(echo "$old" | LC_ALL=C sort)
END
    if [ -z "$pod" ] || [ -n "$ending" ] || { [ "$ready" = True ] && [ "$available" != "$replicas" ]; }; then
        say "$name: waiting until all $replicas pods are ready"
        return
    fi

    if [ "$ready" = True ]; then
        voters=$(kubectl exec "$pod" "$@" -- python -c "$metrics" | sed -n 's/^respraft_voters \([0-9]*\).*/\1/p')
        if [ -z "$voters" ]; then
            echo "$name: cannot read the metrics of $pod. Check that you may use kubectl exec, and try again." >&2
            exit 1
        elif [ "$voters" != "$replicas" ]; then
            echo "$name has $replicas pods but $voters voters, so a restart could lose the quorum." \
                "Correct the number of pods, or the members (respraft member list), and try again." >&2
            exit 1
        fi
    fi

    # Unlike a deletion, an eviction obeys the PodDisruptionBudget, also while somebody drains a host.
    if reply=$(kubectl create "$@" --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1 <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$pod"}, "deleteOptions": {"preconditions": {"uid": "$uid"}}}
END
    ); then
        say "$name: replacing $pod"
    else
        say "$name: waiting to replace $pod: $reply"
    fi
}

names=$(kubectl get statefulsets "$@" -l "app=$app" -o jsonpath='{.items[*].metadata.name}')
if [ -z "$names" ]; then
    echo "No StatefulSet has the label app=$app. Check the namespace, and apply the chart or the manifest first." >&2
    exit 1
fi
restoring=$(kubectl get statefulsets,pods "$@" -l "app=$app" -o jsonpath='{..labels.restoring}')
if [ -n "$restoring" ]; then
    echo "A restore is under way. Run restore.sh in place of this script." >&2
    exit 1
fi
for name in $names; do
    finished=
    step "$@"
    while [ -z "$finished" ]; do
        sleep 2
        step "$@"
    done
    say "$name: all pods are up to date"
done
