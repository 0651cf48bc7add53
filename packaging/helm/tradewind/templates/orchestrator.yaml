{{- if .Values.orchestrator.enabled }}
{{- $values := .Values.orchestrator }}
{{- $part := dict "root" . "part" "orchestrator" }}
{{- $name := printf "%s-orchestrator" (include "tradewind.name" .) }}
{{- $issued := include "tradewind.issuedParts" . | fromJsonArray }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $values.replicas }}
  # An orchestrator that waits for a recovery is not ready, and must not hold up the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "tradewind.selector" $part | nindent 6 }}
  template:
    metadata:
      {{- include "tradewind.podMetadata" $part | nindent 6 }}
    spec:
      {{- include "tradewind.pod" $part | nindent 6 }}
      automountServiceAccountToken: {{ not (empty $issued) }}
      {{- if $issued }}
      serviceAccountName: {{ $name }}
      {{- end }}
      containers:
        - {{ include "tradewind.container" $part | nindent 10 | trim }}
          args:
            - orchestrator
            - --data=/data
            - {{ printf "--advertise=%s" (include "tradewind.advertise" .) | quote }}
            - --grpc-listen=:7400
            - --http-listen=:7401
            {{- if $values.keysSecret }}
            - --keys=/run/tradewind/keys
            {{- end }}
            {{- with $values.store }}
            - {{ printf "--store=%s" . | quote }}
            {{- end }}
            {{- range $issued }}
            {{- $holder := dict "root" $ "part" . }}
            {{- $secret := printf "%s/%s" $.Release.Namespace (include "tradewind.tokenSecret" $holder) }}
            - {{ printf "--token-secret=secret=%s,key=%s,%s" $secret (include "tradewind.tokenKey" $holder) (include "tradewind.tokenRights" $holder) | quote }}
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - { name: grpc, containerPort: 7400 }
            - { name: http, containerPort: 7401 }
          {{- include "tradewind.probes" "http" | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- if $values.keysSecret }}
            - { name: keys, mountPath: /run/tradewind/keys, readOnly: true }
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $values.keysSecret $values.extraVolumes }}
      volumes:
        {{- if $values.store }}
        - { name: data, emptyDir: {} }
        {{- end }}
        {{- with $values.keysSecret }}
        - name: keys
          secret:
            secretName: {{ . | quote }}
            items: [{ key: cluster.key, path: cluster.key }, { key: authority.key, path: authority.key }]
            # 0440: only the group of the pod can read them.
            defaultMode: 288
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  {{- if not $values.store }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.volume.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ $values.volume.size | quote }} }
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must reach an orchestrator that is not ready, because it recovers the rules from them.
  publishNotReadyAddresses: true
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: grpc, port: 7400, targetPort: grpc }
    - { name: http, port: 7401, targetPort: http }
{{- if $values.service.enabled }}
---
# For the nodes and the sync of other clusters.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" . "part" "orchestrator" "name" "control" "annotations" $values.service.annotations) | nindent 2 }}
spec:
  {{- include "tradewind.serviceType" $values.service | nindent 2 }}
  publishNotReadyAddresses: true
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: grpc, port: {{ $values.service.port }}, targetPort: grpc{{ include "tradewind.nodePort" (list $values.service "nodePort") }} }
{{- end }}
{{- end }}
