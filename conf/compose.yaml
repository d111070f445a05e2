# Three respraft nodes in containers. Each has its own volume. Run the commands below in the unpacked sdist or in a
# checkout, because the image is built from the sources. docs/install.md#start-three-containers has more.
#
# This creates the secrets, and starts the nodes, a proxy with an application, Prometheus and Grafana:
#
#   sh conf/compose.sh up -d
#
# For the nodes alone, add `node-1 node-2 node-3`. Then use them:
#
#   docker compose -f conf/compose.yaml exec node-1 respraft status
#   export REDISCLI_AUTH=$(cat conf/secrets/client_password)
#   redis-cli -p 7001 set hello world; redis-cli -p 7003 get hello
#
# `up` replaces all nodes at once if their image or their part of this file has changed. To keep the quorum, name one
# node at a time, as in docs/upgrade.md#with-compose.
#
# The nodes announce the published ports (`announce` in containers/node-*.toml), so clients on this host can also use
# Cluster and Sentinel mode. Clients in other containers connect to node-1:7001 and so on, without these modes.
#
# Metrics, Prometheus (127.0.0.1:9090) and Grafana (127.0.0.1:3000) have no password. All ports can be reached only
# from this host.

name: respraft

# Nothing may have `depends_on` for a node: Compose would replace that node together with the other service.
x-node: &node
  image: respraft
  # node-1 builds the image, if it is missing. No registry has it.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  secrets: [client_password, cluster_secret]
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # For an upgrade. Compose takes the value from conf/.env, if that has one.
  environment: [RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX]

services:
  node-1:
    <<: *node
    build:
      context: ..
      args: [RESPRAFT_COMPILE]
    hostname: node-1
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201"]
    volumes: ["./containers/node-1.toml:/etc/respraft/respraft.toml:ro", "node-1:/data"]

  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201"]
    volumes: ["./containers/node-2.toml:/etc/respraft/respraft.toml:ro", "node-2:/data"]

  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201"]
    volumes: ["./containers/node-3.toml:/etc/respraft/respraft.toml:ro", "node-3:/data"]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v2.53.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:11.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/respraft.json
      # Its first start logs each migration of its database.
      GF_LOG_LEVEL: error
    volumes:
      # Grafana logs errors if the image's other directories of provisioning are hidden.
      - ../grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ../grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - grafana:/var/lib/grafana
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro

# Each has one line, such as that of `openssl rand -hex 32`. All users must be able to read the files, because the
# containers use another user. Mode 700 of the directory protects them from other users of the host.
secrets:
  client_password:
    file: ./secrets/client_password
  cluster_secret:
    file: ./secrets/cluster_secret

volumes:
  node-1:
  node-2:
  node-3:
  prometheus:
  grafana:
