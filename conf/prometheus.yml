# Prometheus for the three containers in conf/compose.yaml. For a cluster started with `respraft cluster`, the
# targets are 127.0.0.1:7201, 127.0.0.1:7202 and 127.0.0.1:7203.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: respraft
    static_configs:
      - targets: ["node-1:7201", "node-2:7201", "node-3:7201"]
      # In a sharded cluster, each target needs the number of its group:
      # - {targets: ["host1:6579", "host2:6579", "host3:6579"], labels: {group: "1"}}
      # - {targets: ["host1:6589", "host2:6589", "host3:6589"], labels: {group: "2"}}
