# Scrapes the clients' port of nodes that run with `--http-client-ca ca.crt`. Turn users on, and choose a common name for
# prometheus.crt that is not a user. Otherwise, this certificate can also read and write keys.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # One job for each cluster. The rules select jobs with `kv-etcd` in their names.
  - job_name: kv-etcd
    scheme: https
    tls_config:
      ca_file: ca.crt
      cert_file: prometheus.crt
      key_file: prometheus.key
    static_configs:
      - targets: ["node1:2379", "node2:2379", "node3:2379"]
