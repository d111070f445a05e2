#!/bin/sh
# Docker Compose with three nodes, a proxy with an application, Prometheus and Grafana. It creates missing secrets,
# and passes its arguments on:
#
#   sh conf/compose.sh up -d
#   sh conf/compose.sh exec node-1 respraft status
#   sh conf/compose.sh down        # with --volumes, this deletes the data too
set -eu
here=$(dirname "$0")

fail() {
    echo "compose.sh: $*" >&2
    exit 2
}

if docker compose version >/dev/null 2>&1; then
    compose="docker compose"
elif command -v docker-compose >/dev/null; then
    compose=docker-compose
else
    fail "Docker Compose is missing. Install it, so that \`docker compose version\` works."
fi

prepare() {
    # A node with a new cluster secret could not reach the nodes that run.
    nodes=$($compose -f "$here/compose.yaml" ps --quiet node-1 node-2 node-3)
    [ -z "$nodes" ] || fail "nodes are running, but their secrets are not in $here/secrets." \
        "Copy conf/secrets from the directory in which they were started." \
        "If the secrets are lost, run \`sh $0 down\`, and start all nodes with new ones."
    # The containers have other users, and a checkout may be private.
    chmod -R a+rX "$here/containers" "$here/prometheus.yml" "$here/alerts.yml" "$here/../grafana" || true
    [ -d "$here/secrets" ] || mkdir -m 700 "$here/secrets"
    for file in "$here/secrets/client_password" "$here/secrets/cluster_secret"; do
        [ ! -e "$file" ] || continue
        secret=$(od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n')
        (umask 022 && echo "$secret" >"$file")
        echo "Created $file" >&2
    done
}

case " $* " in
*" up "* | *" create "* | *" run "*)
    [ -e "$here/secrets/client_password" ] && [ -e "$here/secrets/cluster_secret" ] || prepare
    ;;
esac
exec $compose -f "$here/compose.yaml" -f "$here/compose-proxy.yaml" --profile monitoring "$@"
