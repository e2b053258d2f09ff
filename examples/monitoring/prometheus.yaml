# Prometheus for a cluster of three nodes. Start each node with admin.port=9644 and admin.host=0.0.0.0.
#   prometheus --config.file=prometheus.yaml
global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  # One job for each cluster: the alerts and the dashboard distinguish clusters by `job`.
  - job_name: kafka
    static_configs:
      - targets: [kafka-1:9644, kafka-2:9644, kafka-3:9644]
