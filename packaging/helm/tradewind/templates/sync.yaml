{{- if .Values.sync.enabled }}
{{- $values := .Values.sync }}
{{- $part := dict "root" . "part" "sync" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  # The program has no port to probe, so a pod that fails at its start must not count as available.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "tradewind.selector" $part | nindent 6 }}
  template:
    metadata:
      {{- include "tradewind.podMetadata" $part | nindent 6 }}
    spec:
      {{- include "tradewind.pod" $part | nindent 6 }}
      serviceAccountName: {{ include "tradewind.serviceAccount" . | quote }}
      containers:
        - {{ include "tradewind.container" $part | nindent 10 | trim }}
            - name: POD_TEMPLATE_HASH
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['pod-template-hash']" } }
            - name: TRADEWIND_AFTER_PODS
              value: {{ .Release.Namespace }}/{{ range $label, $value := include "tradewind.selector" $part | fromYaml }}{{ $label }}={{ $value }},{{ end }}pod-template-hash!=$(POD_TEMPLATE_HASH)
          args:
            - sync
            - kubernetes
            - --replica
            - --token-file=/run/tradewind/token/token
            - {{ printf "--prefix=%s" $values.prefix | quote }}
            - {{ printf "--controller=%s" $values.controller | quote }}
            {{- with include "tradewind.orchestrators" $part }}
            - {{ printf "--orchestrator=%s" . | quote }}
            {{- end }}
            {{- with $values.ingressClass.name }}
            - {{ printf "--ingress-class=%s" . | quote }}
            {{- end }}
            {{- range prepend ($values.extraGatewayClasses | default list) $values.gatewayClass.name }}
            - {{ printf "--gateway-class=%s" . | quote }}
            {{- end }}
            {{- range $values.gateways }}
            - {{ printf "--gateway=%s" . | quote }}
            {{- end }}
            {{- with include "tradewind.gatewayPorts" . | fromYaml }}
            - --gateway-ports={{ .name }}:{{ .count }}
            - {{ include "tradewind.gatewayServices" $ | fromYaml | toJson | printf "--gateway-services=%s" | quote }}
            {{- end }}
            {{- if or $values.mirrors ($values.gatewayServices).enabled }}
            - --mirrors
            {{- end }}
            {{- range $listener, $port := $values.listeners }}
            - {{ printf "--map-listener=%s=%s" $listener $port | quote }}
            {{- end }}
            {{- if and $values.publish.enabled $values.publish.addresses }}
            - {{ printf "--publish-address=%s" (join "," $values.publish.addresses) | quote }}
            {{- else if $values.publish.enabled }}
            - --publish-service={{ $values.publish.service | default (printf "%s/%s-nodes" .Release.Namespace (include "tradewind.name" .)) }}
            {{- end }}
            {{- if $values.secrets }}
            - --secrets
            {{- end }}
            {{- if $values.ignoreSslPassthrough }}
            - --ignore-ssl-passthrough
            {{- end }}
            {{- if $values.externalNames }}
            - --external-names
            {{- end }}
            {{- $ports := list (int .Values.nodes.service.httpPort) (int .Values.nodes.service.httpsPort) }}
            {{- if not (deepEqual $ports (list 80 443)) }}
            {{- range $ports }}
            - --listener-port={{ . }}
            {{- end }}
            {{- end }}
            {{- with include "tradewind.pools" . }}
            - {{ printf "--pools=%s" . | quote }}
            {{- end }}
            {{- range $key := list "region" "via" "zones" "defaultCertificate" "nginxConfigMap" }}
            {{- with index $values $key }}
            - {{ printf "--%s=%s" (kebabcase $key) . | quote }}
            {{- end }}
            {{- end }}
            {{- range $values.nodes }}
            - {{ printf "--node=%s" . | quote }}
            {{- end }}
            {{- if and (not $values.nodes) (include "tradewind.issuesBoth" .) }}
            - --node=http://{{ include "tradewind.name" . }}-gossip.{{ .Release.Namespace }}.svc:7500
            # The nodes of a drained region are not ready, and have only this name.
            - --node=http://{{ include "tradewind.name" . }}-peers.{{ .Release.Namespace }}.svc:7500
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          volumeMounts:
            - { name: token, mountPath: /run/tradewind/token, readOnly: true }
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "tradewind.tokenVolume" $part | nindent 8 }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if $values.ingressClass.create }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ $values.ingressClass.name | quote }}
  labels:
    {{- include "tradewind.labels" $part | nindent 4 }}
  {{- if $values.ingressClass.default }}
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
  {{- end }}
spec:
  controller: {{ $values.controller | quote }}
{{- end }}
{{- if $values.gatewayClass.create }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ $values.gatewayClass.name | quote }}
  labels:
    {{- include "tradewind.labels" $part | nindent 4 }}
spec:
  controllerName: {{ $values.controller | quote }}
{{- end }}
{{- end }}
