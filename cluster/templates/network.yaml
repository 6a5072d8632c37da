# Gives each node a name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "lineate.labels" . }}
spec:
  clusterIP: None
  selector: {{ include "lineate.labels" . }}
  # The nodes need each other's names before they are ready.
  publishNotReadyAddresses: true
  ports:
    - {name: clients, port: 7401}
    - {name: nodes, port: 7402}
---
# One address for the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-clients
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-clients}
  {{- with .Values.clients.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.clients.serviceType }}
  selector: {{ include "lineate.labels" . }}
  ports:
    - {name: clients, port: 7401}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "lineate.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "lineate.labels" . }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7401}]
      from:
        - podSelector: {}
        {{- range concat .Values.clients.namespaces (ternary (list .Values.monitoring.namespace) list .Values.monitoring.enabled) }}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}}
        {{- end }}
        {{- range .Values.clients.networks }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
    - ports: [{port: 7402}]
      from:
        - podSelector: {matchLabels: {{ include "lineate.labels" . }}}
