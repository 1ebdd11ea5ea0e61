# Scrapes nodes that run with `--http-metrics 0.0.0.0:2381`. That port needs no credentials, also in a cluster with TLS.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # One job for each cluster. The rules select jobs with `kv-etcd` in their names.
  - job_name: kv-etcd
    static_configs:
      - targets: ["node1:2381", "node2:2381", "node3:2381"]
