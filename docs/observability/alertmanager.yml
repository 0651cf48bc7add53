# Alertmanager for the alerts of alerts.yml. Put your own receivers in.

route:
  receiver: on-call
  group_by: [alertname, severity]
  # With the defaults of 30 s and 5 min, a second incident or a recovery is reported minutes later.
  group_wait: 10s
  group_interval: 15s
  routes:
    - matchers: ['urgency="low"']
      receiver: working-hours
      group_wait: 5m
      group_interval: 5m

receivers:
  - name: on-call
    webhook_configs:
      - url: http://127.0.0.1:5001/
  - name: working-hours
    webhook_configs:
      - url: http://127.0.0.1:5002/
