#!/bin/sh
# Carry out the values `restore` of the chart. docs/kubernetes.md has the steps.
#
#   sh conf/helm/restore.sh APP [OPTION OF KUBECTL ...]
#
# With restore.from, it stops the nodes, and lets pod 0 of each group restore beside the old data. Only when all have
# succeeded does it set the old data aside. Without restore.from, it starts the nodes again.
#
# APP is the label `app` of the StatefulSets, such as respraft or respraft-sharded. You can stop the script at any
# time, and run it again. templates/_restore.tpl has the side of the pods.
set -eu
app=${1:?give the label app of the StatefulSets, such as respraft}
shift

said=
say() {
    [ "$1" = "$said" ] || echo "$1"
    said=$1
}

fail() {
    echo "$@" >&2
    exit 1
}

# Run the shell command $1 in $pod.
inside() {
    code=$1
    shift
    kubectl exec "$pod" -c respraft "$@" -- sh -ec "$code"
}

# Delete the pods $1, and wait until they have ended. kubectl's own wait can hang on a successor with the same name.
replace() {
    pods=$1
    shift
    kubectl delete pods $pods --ignore-not-found --wait=false "$@" >/dev/null
    for each in $pods; do
        while :; do
            ending=$(kubectl get pod "$each" --ignore-not-found "$@" -o jsonpath='{.metadata.deletionTimestamp}')
            [ -n "$ending" ] || break
            say "$each: waiting until the old pod has ended"
            sleep 1
        done
    done
}

# Wait until $pod runs without a node, and set $state.
read_state() {
    until reply=$(inside 'sed s/^/state=/ /tmp/state' "$@" 2>&1) &&
        state=$(echo "$reply" | sed -n 's/^state=//p') && [ -n "$state" ]; do
        say "$pod: waiting for the pod${reply:+: $reply}"
        sleep 2
    done
}

names=$(kubectl get statefulsets "$@" -l "app=$app" -o jsonpath='{.items[*].metadata.name}')
[ -n "$names" ] || fail "No StatefulSet has the label app=$app. Check the namespace, and apply the chart first."

firsts='' others='' to_stop='' to_start='' addresses=''
for name in $names; do
    while :; do
        reply=$(kubectl get statefulset "$name" "$@" -o jsonpath='{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.spec.replicas},{.spec.selector.matchLabels.group},{.spec.template.metadata.labels.restoring}')
        IFS=, read -r generation observed revision replicas group restoring <<END
$reply
END
        [ "$generation" != "$observed" ] || break
        sleep 1
    done
    addresses="$addresses $name-0.$name-nodes:7001"
    own="app=$app${group:+,group=$group}"
    format='jsonpath={range .items[*]}{.metadata.name}{" "}{end}'
    if [ -z "$restoring" ]; then
        to_start=$to_start$(kubectl get pods "$@" -l "$own,restoring" -o "$format")
        continue
    fi
    to_stop=$to_stop$(kubectl get pods "$@" -l "$own,controller-revision-hash!=$revision" -o "$format")
    firsts="$firsts $name-0"
    for ordinal in $(seq 1 $((replicas - 1))); do
        others="$others $name-$ordinal"
    done
done

if [ -z "$firsts" ]; then
    [ -n "$to_start" ] || fail "No restore is under way. To begin one, set restore.from, and apply."
    for pod in $to_start; do
        # A pod that does not run has nothing to tell, and must not keep the others from starting.
        [ "$(inside 'cat /data/hold' "$@" 2>/dev/null)" != restore ] ||
            fail "$pod: the switch to the restored data was interrupted. Apply the values of the restore again, and run this script."
    done
    for pod in $to_start; do
        inside '[ ! -e /data/restored ] || { echo failed > /tmp/state; rm -rf /data/restored
            echo "$HOSTNAME: an unfinished restore is discarded. The node keeps its old data."; }' "$@" 2>/dev/null || true
    done
    replace "$to_start" "$@"
    echo "The nodes are starting."
    [ -z "$group" ] || echo "A restored group serves nothing until you run, in a pod:" \
        "respraft shard repair --password-file /secrets/client_password$addresses"
    exit
fi

if [ -n "$to_stop" ]; then
    say "Stopping ${to_stop% }"
    replace "$to_stop" "$@"
fi
# No restore begins while a node may still write to the archive.
for pod in $others $firsts; do
    read_state "$@"
    # A new pod also reads a corrected Secret.
    [ "$state" != failed ] || replace "$pod" "$@"
done

left=$firsts
while [ -n "$left" ]; do
    busy=
    for pod in $left; do
        read_state "$@"
        case $state in
        restored | failed) inside 'cat /tmp/output' "$@" | sed "s/^/$pod: /" ;;
        *) busy="$busy $pod" ;;
        esac
        case $state in
        waiting)
            inside 'echo requested > /tmp/state' "$@"
            say "$pod: restoring"
            ;;
        failed)
            fail "This run has replaced no data. Correct the cause, or remove the values \`restore\` to start the nodes." \
                "Then apply, and run this script again."
            ;;
        esac
    done
    left=$busy
    [ -z "$left" ] || sleep 2
done

# /data/hold keeps every node from starting while some volumes have the old data, and some the new.
trap 'echo "The switch to the restored data is incomplete. Run this script again." >&2' EXIT
for pod in $others $firsts; do
    inside 'test -e /tmp/state; echo restore > /data/hold; sync /data/hold /data/' "$@"
done
aside=/data/before-restore-$(date -u +%Y-%m-%dT%H-%M-%SZ)
set_aside='node=${RESPRAFT_NODE_DATA_DIR:-/data/node}; [ ! -e "$node" ] || mv -T "$node" '$aside
for pod in $others; do
    inside "$set_aside; sync /data/" "$@"
done
for pod in $firsts; do
    inside 'test -e /tmp/complete
        if [ -e /data/restored ]; then '"$set_aside"'; mv -T /data/restored "$node"; fi; sync /data/' "$@"
done
for pod in $others $firsts; do
    inside 'rm /data/hold' "$@"
done
trap - EXIT
echo "The restored data is in place. What the volumes had is in /data/before-restore-*."
echo "Next: remove the values \`restore\`, apply, and run this script again. It then starts the nodes."
