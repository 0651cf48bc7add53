{{- if .Values.nodes.enabled }}
{{- $values := .Values.nodes }}
{{- $part := dict "root" . "part" "nodes" }}
# For clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" . "part" "nodes" "annotations" $values.service.annotations) | nindent 2 }}
spec:
  {{- include "tradewind.serviceType" $values.service | nindent 2 }}
  {{- if ne $values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $values.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: http, port: {{ $values.service.httpPort }}, targetPort: http{{ include "tradewind.nodePort" (list $values.service "httpNodePort") }} }
    - { name: https, port: {{ $values.service.httpsPort }}, targetPort: https{{ include "tradewind.nodePort" (list $values.service "httpsNodePort") }} }
    {{- if $values.http3 }}
    - { name: http3, port: {{ $values.service.httpsPort }}, targetPort: http3, protocol: UDP{{ include "tradewind.nodePort" (list $values.service "httpsNodePort") }} }
    {{- end }}
    {{- with include "tradewind.namedPorts" (dict "ports" $values.ports "public" true "service" $values.service) }}
    {{- trim . | nindent 4 }}
    {{- end }}
{{- $internal := ($values.internal).service | default dict }}
{{- with include "tradewind.namedPorts" (dict "ports" $values.ports "public" false "service" $internal) }}
---
# For the clients of the named ports that are not public.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" $ "part" "nodes" "name" "internal" "annotations" $internal.annotations) | nindent 2 }}
spec:
  {{- include "tradewind.serviceType" $internal | nindent 2 }}
  {{- if has $internal.type (list "NodePort" "LoadBalancer") }}
  externalTrafficPolicy: {{ $internal.externalTrafficPolicy | default "Local" }}
  {{- end }}
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    {{- trim . | nindent 4 }}
{{- end }}
---
# The name under which a new node finds the others.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" . "part" "nodes" "name" "peers") | nindent 2 }}
spec:
  clusterIP: None
  # A drained node is not ready, but it still has the rules.
  publishNotReadyAddresses: true
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: peer, port: 7500, targetPort: peer }
---
{{- $gossip := ($values.gossip).service | default dict }}
# The peer port of any ready node: for the writes of sync, and for the nodes of other clusters.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" . "part" "nodes" "name" "gossip" "annotations" $gossip.annotations) | nindent 2 }}
spec:
  {{- include "tradewind.serviceType" $gossip | nindent 2 }}
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: peer, port: 7500, targetPort: peer{{ include "tradewind.nodePort" (list $gossip "nodePort") }} }
{{- if $values.relay.advertise }}
---
# For the nodes of other regions.
apiVersion: v1
kind: Service
metadata:
  {{- include "tradewind.metadata" (dict "root" . "part" "nodes" "name" "relays" "annotations" $values.relay.service.annotations) | nindent 2 }}
spec:
  {{- include "tradewind.serviceType" $values.relay.service | nindent 2 }}
  selector:
    {{- include "tradewind.selector" $part | nindent 4 }}
  ports:
    - { name: relay, port: {{ $values.relay.service.port }}, targetPort: relay{{ include "tradewind.nodePort" (list $values.relay.service "nodePort") }} }
{{- end }}
{{- end }}
