{{- if .Values.sync.enabled }}
{{- $values := .Values.sync }}
{{- $part := dict "root" . "part" "sync" }}
{{- $role := printf "%s-sync.%s" (include "tradewind.name" .) .Release.Namespace }}
{{- if $values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "tradewind.serviceAccount" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "tradewind.labels" $part | nindent 4 }}
{{- end }}
{{- if $values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels:
    {{- include "tradewind.labels" $part | nindent 4 }}
rules:
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, referencegrants,
      backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, listenersets/status, httproutes/status, grpcroutes/status,
      tlsroutes/status, tcproutes/status, backendtlspolicies/status]
    verbs: [patch]
  - { apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  - { apiGroups: [""], resources: [services, namespaces], verbs: [list, watch] }
  - { apiGroups: [""], resources: [configmaps], verbs: [get, list, watch] }
  - { apiGroups: [""], resources: [events], verbs: [create] }
  # Policies of other controllers close the routes that they protect.
  - apiGroups: [gateway.envoyproxy.io, kuadrant.io]
    resources: [securitypolicies, envoyextensionpolicies, authpolicies]
    verbs: [list, watch]
  # Its uid identifies the Kubernetes cluster.
  - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
  {{- if $values.publish.enabled }}
  - { apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch] }
  {{- end }}
  {{- if $values.secrets }}
  - { apiGroups: [""], resources: [secrets], verbs: [get, list, watch] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels:
    {{- include "tradewind.labels" $part | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - kind: ServiceAccount
    name: {{ include "tradewind.serviceAccount" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
rules:
  # New replicas wait until the old ones have ended.
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  {{- if ($values.gatewayServices).enabled }}
  - { apiGroups: [""], resources: [services], verbs: [create, patch, delete] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "tradewind.metadata" $part | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "tradewind.name" . }}-sync }
subjects:
  - kind: ServiceAccount
    name: {{ include "tradewind.serviceAccount" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- end }}
