# Prometheus for a fleet with certificates (`--advertise` and `--join`). Put your addresses in, and make
# the token on the machine of an orchestrator:
#
#   tradewind token prometheus --role reader --valid 365d --out /etc/prometheus/tradewind.token
#
# Copy ca.pem from the data directory of that orchestrator to /etc/prometheus/tradewind-ca.pem.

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
    scheme: https
    # The certificates of all nodes have this name.
    tls_config: { ca_file: /etc/prometheus/tradewind-ca.pem, server_name: node.tradewind.internal }
    authorization: { credentials_file: /etc/prometheus/tradewind.token }
    # Repeat this entry for each orchestrator.
    http_sd_configs:
      - url: https://one.example.com:7401/v1/scrape-targets
        tls_config: { ca_file: /etc/prometheus/tradewind-ca.pem, server_name: localhost }
        # Prometheus 2.42 has no default for `type` here.
        authorization: { type: Bearer, credentials_file: /etc/prometheus/tradewind.token }

  # The HTTP port of every orchestrator.
  - job_name: tradewind-orchestrator
    scheme: https
    # The certificates of all orchestrators have this name, and that of no node has it.
    tls_config: { ca_file: /etc/prometheus/tradewind-ca.pem, server_name: localhost }
    authorization: { credentials_file: /etc/prometheus/tradewind.token }
    static_configs:
      - targets: ["one.example.com:7401"]
