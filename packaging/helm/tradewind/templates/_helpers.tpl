{{/* What the names of all objects begin with. It is short enough for the labels of a StatefulSet. */}}
{{- define "tradewind.name" -}}
{{- $name := ternary .Release.Name (printf "%s-tradewind" .Release.Name) (contains "tradewind" .Release.Name) -}}
{{- $name | trunc 38 | trimSuffix "-" -}}
{{- end -}}

{{/* The following templates take a dictionary: `root` is the context, `part` a key of the values. */}}
{{- define "tradewind.selector" -}}
app.kubernetes.io/name: tradewind
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .part }}
{{- end -}}

{{- define "tradewind.labels" -}}
{{ include "tradewind.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end -}}

{{/* The metadata of an object in the release's namespace. `name` replaces `part` in its name. */}}
{{- define "tradewind.metadata" -}}
name: {{ include "tradewind.name" .root }}-{{ .name | default .part }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- merge (deepCopy (.labels | default dict)) (include "tradewind.labels" . | fromYaml) | toYaml | nindent 2 }}
{{- with .annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "tradewind.podMetadata" -}}
{{- $values := index .root.Values .part -}}
labels:
  {{- include "tradewind.labels" . | nindent 2 }}
  {{- with $values.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with $values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The fields that all pods have. Without `asRoot`, they pass the level `restricted` of Pod Security. */}}
{{- define "tradewind.pod" -}}
{{- $values := index .root.Values .part -}}
# The variables of a Service named tradewind-... would look like settings of the program.
enableServiceLinks: false
securityContext:
  runAsNonRoot: {{ not .asRoot }}
  runAsUser: {{ if .asRoot }}0{{ else }}65532{{ end }}
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- range $key := list "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
{{- with index $values $key }}
{{ $key }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- if not $values.topologySpreadConstraints }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "tradewind.selector" . | nindent 8 }}
{{- end }}
{{- end -}}

{{/* The fields that all containers have. The last one is `env`, to which the caller may add. */}}
{{- define "tradewind.container" -}}
{{- $values := index .root.Values .part -}}
{{- $image := .root.Values.image -}}
name: {{ .part }}
image: {{ printf "%s:%s" $image.repository ($image.tag | default .root.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL]{{ if .asRoot }}, add: [NET_BIND_SERVICE]{{ end }} }
resources:
  {{- toYaml ($values.resources | default dict) | nindent 2 }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  {{- with $values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The probes of a container. The argument is the name of its control port. */}}
{{- define "tradewind.probes" -}}
startupProbe:
  httpGet: { path: /livez, port: {{ . }} }
  periodSeconds: 2
  failureThreshold: 150
livenessProbe:
  httpGet: { path: /livez, port: {{ . }} }
  periodSeconds: 10
  timeoutSeconds: 5
readinessProbe:
  httpGet: { path: /readyz, port: {{ . }} }
  periodSeconds: 2
  timeoutSeconds: 2
{{- end -}}

{{/* The type and the addresses of a Service. The argument is its `service` in the values. */}}
{{- define "tradewind.serviceType" -}}
type: {{ .type | default "ClusterIP" }}
{{- $keys := list "ipFamilyPolicy" "ipFamilies" "externalIPs" }}
{{- if eq (toString .type) "LoadBalancer" }}
{{- $keys = concat $keys (list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}
{{- end }}
{{- range $key := $keys }}
{{- with index $ $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Continues a port of a Service. The argument is a list: its `service` in the values, and a key of that. */}}
{{- define "tradewind.nodePort" -}}
{{- $service := first . -}}
{{- if has $service.type (list "NodePort" "LoadBalancer") -}}
{{- with index $service (last .) }}, nodePort: {{ . }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* The named ports of a Service. Takes `ports`, `public`, and its `service` in the values. */}}
{{- define "tradewind.namedPorts" -}}
{{- range $name, $it := .ports }}
{{- if eq ($it.public | default false) $.public }}
- { name: {{ quote $name }}, port: {{ $it.port }}, targetPort: {{ $it.containerPort | default $it.port }}
{{- include "tradewind.nodePort" (list (dict "type" $.service.type "nodePort" $it.nodePort) "nodePort") }} }
{{- end }}
{{- end }}
{{- end -}}

{{/*
The spare ports for Gateways in YAML, or nothing. Rules are shared by the fleet, so their name differs for each
prefix. The defaults are for `helm upgrade --reuse-values`.
*/}}
{{- define "tradewind.gatewayPorts" -}}
{{- $values := .Values.sync.gatewayServices | default dict -}}
{{- if $values.enabled -}}
name: gateway-{{ sha256sum .Values.sync.prefix | trunc 6 }}
first: {{ $values.firstPort | default 20000 }}
count: {{ $values.ports | default 128 }}
{{- end -}}
{{- end -}}

{{/* The value of --gateway-services, in YAML. */}}
{{- define "tradewind.gatewayServices" -}}
{{- $service := omit .Values.nodes.service "loadBalancerIP" "externalIPs" -}}
namespace: {{ .Release.Namespace | quote }}
owner: {{ include "tradewind.name" . }}-nodes
annotations: {{ .Values.sync.gatewayServices.annotations | default dict | toJson }}
spec:
  {{- include "tradewind.serviceType" $service | nindent 2 }}
  {{- if ne $service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "tradewind.selector" (dict "root" . "part" "nodes") | nindent 4 }}
{{- end -}}

{{/* The value of the orchestrator's --advertise. */}}
{{- define "tradewind.advertise" -}}
{{- $values := .Values.orchestrator -}}
{{- $values.advertise | default (printf "$(POD_NAME).%s-orchestrator.%s.svc" (include "tradewind.name" .) .Release.Namespace) -}}
{{- if and $values.service.enabled (not (regexMatch ":[0-9]+$" $values.advertise)) }}:{{ $values.service.port }}{{ end -}}
{{- end -}}

{{- define "tradewind.serviceAccount" -}}
{{ .Values.sync.serviceAccount.name | default (printf "%s-sync" (include "tradewind.name" .)) }}
{{- end -}}
