{{- if (.Values.podMonitor).enabled }}
{{- $secret := .Values.podMonitor.secret | default "tradewind-metrics" }}
{{- /* The control port of each part, and the name that all its certificates have. */}}
{{- $ports := dict "nodes" "peer" "orchestrator" "http" }}
{{- $names := dict "nodes" "node.tradewind.internal" "orchestrator" "localhost" }}
{{- range $name, $port := $ports }}
{{- if (get $.Values $name).enabled }}
{{- $part := dict "root" $ "part" $name "labels" $.Values.podMonitor.labels }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "tradewind.selector" $part | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ $port }}
      scheme: https
      tlsConfig:
        serverName: {{ get $names $name }}
        ca: { secret: { name: {{ $secret | quote }}, key: ca.pem } }
      authorization:
        credentials: { name: {{ $secret | quote }}, key: token }
      relabelings:
        # The alerts and the Grafana dashboard use this job name.
        - { action: replace, targetLabel: job, replacement: tradewind-{{ $name }} }
{{- end }}
{{- end }}
{{- end }}
