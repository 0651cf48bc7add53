{{/*
The tokens that the orchestrator issues, and the defaults that rely on their permissions. Values that an
earlier chart did not have may be missing, because `helm upgrade --reuse-values` adds no defaults.
*/}}

{{/* Not empty if the orchestrator issues the token of a part. Takes `root` and `part`. */}}
{{- define "tradewind.isIssued" -}}
{{- $values := index .root.Values .part -}}
{{- if and $values.enabled (not $values.tokenSecret) }}true{{ end -}}
{{- end -}}

{{/* The parts whose tokens it issues, as a JSON list. */}}
{{- define "tradewind.issuedParts" -}}
{{- $parts := list -}}
{{- range $part := list "nodes" "sync" -}}
{{- if include "tradewind.isIssued" (dict "root" $ "part" $part) }}{{ $parts = append $parts $part }}{{ end -}}
{{- end -}}
{{- toJson $parts -}}
{{- end -}}

{{/* Not empty if it issues both. Tokens from elsewhere may lack the permissions for pools and for writes at nodes. */}}
{{- define "tradewind.issuesBoth" -}}
{{- if eq (include "tradewind.issuedParts" . | fromJsonArray | len) 2 }}true{{ end -}}
{{- end -}}

{{- define "tradewind.pools" -}}
{{- if .Values.sync.pools }}{{ .Values.sync.pools }}{{ else if include "tradewind.issuesBoth" . }}kubernetes{{ end -}}
{{- end -}}

{{/* The following templates take `root` and `part`. */}}
{{- define "tradewind.tokenSecret" -}}
{{ (index .root.Values .part).tokenSecret | default (printf "%s-%s-token" (include "tradewind.name" .root) .part) }}
{{- end -}}

{{/* The fields of --token-secret that say what the token allows. */}}
{{- define "tradewind.tokenRights" -}}
{{- $sync := .root.Values.sync -}}
{{- $name := printf "%s-%s" (include "tradewind.name" .root) .part -}}
{{- if eq .part "nodes" -}}
group={{ .root.Values.nodes.group | default $name }}
{{- with $sync.region }},region={{ . }}{{ end -}}
{{- if $sync.enabled }},prefix={{ $sync.prefix }}{{ end -}}
{{- else -}}
writer={{ $sync.tokenName | default $name }},prefix={{ $sync.prefix }}
{{- with include "tradewind.pools" .root }},pool={{ . }}/*{{ end -}}
{{- range without (values ($sync.listeners | default dict)) "default" | uniq | sortAlpha }},port={{ . }}{{ end -}}
{{- with include "tradewind.gatewayPorts" .root | fromYaml }},port={{ .name }}-*{{ end -}}
{{- end -}}
{{- end -}}

{{/*
The key of the token in its Secret. It changes with everything that an issued token contains, so such a
change replaces the pods, and the kubelet starts the new ones only once their token exists.
*/}}
{{- define "tradewind.tokenKey" -}}
token
{{- if include "tradewind.isIssued" . -}}
-{{ cat (include "tradewind.tokenRights" .) (include "tradewind.advertise" .root) | sha256sum | trunc 8 }}
{{- end -}}
{{- end -}}

{{- define "tradewind.tokenVolume" -}}
- name: token
  secret:
    secretName: {{ include "tradewind.tokenSecret" . | quote }}
    items: [{ key: {{ include "tradewind.tokenKey" . }}, path: token }]
    # 0440: only the group of the pod can read it.
    defaultMode: 288
{{- end -}}

{{/* The URLs for --orchestrator. The advertised address in an issued token may work only from outside. */}}
{{- define "tradewind.orchestrators" -}}
{{- $urls := .root.Values.orchestrators | default list -}}
{{- if and (not $urls) (include "tradewind.isIssued" .) -}}
{{- $name := printf "%s-orchestrator" (include "tradewind.name" .root) -}}
{{- range $number := until (int (max 1 .root.Values.orchestrator.replicas)) -}}
{{- $urls = append $urls (printf "http://%s-%d.%s.%s.svc:7400" $name $number $name $.root.Release.Namespace) -}}
{{- end -}}
{{- end -}}
{{- join "," $urls -}}
{{- end -}}
