{{- $name := .Release.Name }}
{{- $monitoring := .Values.monitoring }}
{{- $labels := merge (dict) $monitoring.labels (dict "app.kubernetes.io/name" $name) }}
{{- if $monitoring.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{ include "lineate.labels" . }}
  endpoints:
    - port: clients
      scheme: https
      interval: 15s
      authorization:
        credentials:
          name: {{ $monitoring.tokenSecret | default (print $name "-metrics-token") | quote }}
          key: token
      tlsConfig:
        # Prometheus connects to the address of a pod. The certificates of all nodes have this name.
        serverName: {{ $name }}-1.{{ $name }}
        ca:
          secret: {name: {{ include "lineate.tlsSecret" . }}, key: {{ include "lineate.authorityFile" . }}}
      relabelings:
        - {action: replace, targetLabel: job, replacement: lineate}
        - {action: replace, targetLabel: cluster, replacement: {{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  {{- .Files.Get "alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {app.kubernetes.io/name: {{ $name }}, grafana_dashboard: "1"}
data:
  lineate.json: {{ .Files.Get "dashboard.json" | toJson }}
{{- end }}
{{- end }}
