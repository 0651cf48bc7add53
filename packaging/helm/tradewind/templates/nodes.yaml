{{- if .Values.nodes.enabled }}
{{- $values := .Values.nodes }}
{{- $part := dict "root" . "part" "nodes" }}
apiVersion: apps/v1
kind: {{ $values.kind }}
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  {{- if eq $values.kind "Deployment" }}
  {{- if not (kindIs "invalid" $values.replicas) }}
  replicas: {{ $values.replicas }}
  {{- end }}
  strategy:
  {{- else }}
  updateStrategy:
  {{- end }}
    type: RollingUpdate
    rollingUpdate: { maxUnavailable: 0, maxSurge: "25%" }
  selector:
    matchLabels:
      {{- include "tradewind.selector" $part | nindent 6 }}
  template:
    metadata:
      {{- include "tradewind.podMetadata" $part | nindent 6 }}
    spec:
      {{- include "tradewind.pod" $part | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add $values.drainDelaySeconds $values.drainTimeoutSeconds 5 }}
      containers:
        - {{ include "tradewind.container" $part | nindent 10 | trim }}
          args:
            - node
            - --data=/data
            - --join=/run/tradewind/token/token
            - --seed=http://{{ include "tradewind.name" . }}-peers.{{ .Release.Namespace }}.svc:7500
            - --label=host=$(POD_NAME)
            - --listen=:8080
            - --listen-tls=:8443
            - --peer-listen=:7500
            - --traffic-threads={{ $values.trafficThreads }}
            # The image has no shell for a preStop hook.
            - --drain-delay={{ $values.drainDelaySeconds }}s
            - --drain-timeout={{ $values.drainTimeoutSeconds }}s
            {{- range .Values.orchestrators }}
            - {{ printf "--orchestrator=%s" . | quote }}
            {{- end }}
            {{- if $values.http3 }}
            - --http3
            {{- end }}
            {{- if $values.relay.enabled }}
            - --relay-listen=:7600
            {{- end }}
            {{- with $values.relay.advertise }}
            - {{ printf "--relay-advertise=%s" . | quote }}
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - { name: http, containerPort: 8080 }
            - { name: https, containerPort: 8443 }
            {{- if $values.http3 }}
            - { name: http3, containerPort: 8443, protocol: UDP }
            {{- end }}
            - { name: peer, containerPort: 7500 }
            {{- if $values.relay.enabled }}
            - { name: relay, containerPort: 7600 }
            {{- end }}
          {{- include "tradewind.probes" "peer" | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: token, mountPath: /run/tradewind/token, readOnly: true }
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - { name: data, emptyDir: {} }
        - name: token
          secret:
            secretName: {{ $values.tokenSecret | quote }}
            items: [{ key: token, path: token }]
            # 0440: only the group of the pod can read it.
            defaultMode: 288
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if and $values.disruptionBudget.enabled (eq $values.kind "Deployment") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  maxUnavailable: {{ $values.disruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "tradewind.selector" $part | nindent 6 }}
{{- end }}
{{- end }}
