# Prometheus for a Tradewind fleet. The addresses are those of `tradewind demo`: put yours there.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

# alerting:
#   alertmanagers:
#     - static_configs: [{ targets: ["127.0.0.1:9093"] }]

scrape_configs:
  # The peer port of every node. The alerts and the dashboard use the name of this job.
  - job_name: tradewind-nodes
    # Ports beyond loopback require the cluster token:
    # authorization: { credentials_file: /etc/tradewind/token }
    http_sd_configs:
      - url: http://127.0.0.1:7401/v1/scrape-targets
        # Prometheus 2.42 has no default for `type` here.
        # authorization: { type: Bearer, credentials_file: /etc/tradewind/token }

  # The HTTP port of the orchestrator.
  - job_name: tradewind-orchestrator
    # authorization: { credentials_file: /etc/tradewind/token }
    static_configs:
      - targets: ["127.0.0.1:7401"]
