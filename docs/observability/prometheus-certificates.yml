# Prometheus for a fleet with certificates (`--advertise` and `--join`). Put your addresses in, and make
# the token on the machine of an orchestrator:
#
#   tradewind token prometheus --role reader --valid 365d --out /etc/prometheus/tradewind.token

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # The peer port of every node. The alerts and the dashboard use the name of this job.
  - job_name: tradewind-nodes
    scheme: https
    # The certificates are of the cluster's own CA and name no host.
    tls_config: { insecure_skip_verify: true }
    authorization: { credentials_file: /etc/prometheus/tradewind.token }
    static_configs:
      - targets: ["fra1.example.com:7500", "iad1.example.com:7500"]

  # The HTTP port of every orchestrator.
  - job_name: tradewind-orchestrator
    scheme: https
    tls_config: { insecure_skip_verify: true }
    authorization: { credentials_file: /etc/prometheus/tradewind.token }
    static_configs:
      - targets: ["one.example.com:7401"]
