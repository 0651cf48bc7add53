{{- $secrets := list }}
{{- range $part := include "tradewind.issuedParts" . | fromJsonArray }}
{{- $secrets = append $secrets (include "tradewind.tokenSecret" (dict "root" $ "part" $part)) }}
---
# The orchestrator fills it. There is no `data` here, so applying this object again keeps the token.
apiVersion: v1
kind: Secret
metadata:
  {{- include "tradewind.metadata" (dict "root" $ "part" $part "name" (printf "%s-token" $part)) | nindent 2 }}
type: Opaque
{{- end }}
{{- if $secrets }}
{{- $metadata := include "tradewind.metadata" (dict "root" . "part" "orchestrator") }}
{{- $name := printf "%s-orchestrator" (include "tradewind.name" .) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
