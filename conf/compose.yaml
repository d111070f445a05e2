# Three respraft nodes in containers. Each has its own volume. Run the commands below in the unpacked sdist or in a
# checkout, because the image is built from the sources.
#
# First create the secrets. All users must be able to read the files, because the containers use another user. The
# directory protects the files from other users of the host:
#
#   mkdir -m 700 conf/secrets
#   openssl rand -hex 32 > conf/secrets/client_password
#   openssl rand -hex 32 > conf/secrets/cluster_secret
#   chmod 644 conf/secrets/*
#
# Then start the nodes, and use them:
#
#   docker compose -f conf/compose.yaml up --build
#   export REDISCLI_AUTH=$(cat conf/secrets/client_password)
#   redis-cli -p 7001 set hello world; redis-cli -p 7003 get hello
#
# The nodes announce the published ports (`announce` in containers/node-*.toml), so clients on this host can also use
# Cluster and Sentinel mode. Clients in other containers connect to node-1:7001 and so on, without these modes.
#
# With Prometheus (127.0.0.1:9090) and Grafana (127.0.0.1:3000, the dashboard "respraft"):
#
#   docker compose -f conf/compose.yaml --profile monitoring up --build
#
# Metrics, Prometheus and Grafana have no password. All ports can be reached only from this host.

name: respraft

x-node: &node
  image: respraft
  # node-1 builds the image. No registry has it.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  secrets: [client_password, cluster_secret]
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536

services:
  node-1:
    <<: *node
    build: ..
    pull_policy: build
    hostname: node-1
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201"]
    volumes: ["./containers/node-1.toml:/etc/respraft/respraft.toml:ro", "node-1:/data"]

  node-2:
    <<: *node
    depends_on: [node-1]
    hostname: node-2
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201"]
    volumes: ["./containers/node-2.toml:/etc/respraft/respraft.toml:ro", "node-2:/data"]

  node-3:
    <<: *node
    depends_on: [node-1]
    hostname: node-3
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201"]
    volumes: ["./containers/node-3.toml:/etc/respraft/respraft.toml:ro", "node-3:/data"]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v2.53.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:11.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro

secrets:
  client_password:
    file: ./secrets/client_password
  cluster_secret:
    file: ./secrets/cluster_secret

volumes:
  node-1:
  node-2:
  node-3:
