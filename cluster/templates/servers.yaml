{{- $name := .Release.Name }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $name) }}
  {{- fail "the name of the release must begin with a letter, and have at most 40 letters, digits and hyphens" }}
{{- end }}
{{- $cluster := .Values.settings.cluster | default dict }}
{{- if or (pick .Values.settings "data_dir" "listen" "tls" "insecure") (pick $cluster "node" "nodes" "listen") }}
  {{- fail "the chart sets data_dir, listen, tls, insecure, cluster.node, cluster.nodes and cluster.listen; remove them from `settings`" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ include "lineate.labels" . }}
data:
  lineate.yaml: |
    data_dir: /var/lib/lineate
    listen: 0.0.0.0:7401
    # For pods of earlier manifests that restart during an upgrade. The options --tls-* take precedence.
    tls:
      certificate: /etc/lineate-tls/node.pem
      key: /etc/lineate-tls/node.key
      authority: /etc/lineate-tls/authority.pem
    cluster:
      listen: 0.0.0.0:7402
      nodes:
        {{- range until (int .Values.nodes) }}
        {{ add1 . }}: {{ $name }}-{{ add1 . }}.{{ $name }}:7402
        {{- end }}
      {{- with $cluster }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    {{- with omit .Values.settings "cluster" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "lineate.labels" . }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if include "lineate.stopped" . }}0{{ else }}{{ .Values.nodes }}{{ end }}
  ordinals: {start: 1}
  # The nodes become a cluster when all of them run.
  podManagementPolicy: Parallel
  # During an update, a node gets this time to catch up before the next one is restarted.
  minReadySeconds: 30
  selector:
    matchLabels: {{ include "lineate.labels" . }}
  # Nothing here depends on the number of nodes, so that scaling restarts no server.
  template:
    metadata:
      labels: {{ include "lineate.labels" . }}
      annotations: {lineate/settings: {{ toJson .Values.settings | sha256sum | trunc 16 | quote }}}
    spec:
      # More than `drain_timeout`, and 5 s for telemetry.
      terminationGracePeriodSeconds: 30
      {{- include "lineate.account" .Values.serviceAccount | nindent 6 }}
      {{- include "lineate.pod" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "lineate.labels" . }}
        {{- if .Values.requireZones }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{ include "lineate.labels" . }}
        {{- else }}
      # Not a second constraint, with which machines without a zone would lose the first one, too.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{ include "lineate.labels" . }}
        {{- end }}
      containers:
        - {{ include "lineate.container" . | indent 10 | trim }}
          args: [serve, --config, /etc/lineate/lineate.yaml, --node, $(NODE),
                 --tls-ca, $(LINEATE_TLS_CA), --tls-cert, $(LINEATE_TLS_CERT), --tls-key, $(LINEATE_TLS_KEY)]
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # For the server, and for commands in `kubectl exec`.
            {{- include "lineate.keyEnv" . | nindent 12 }}
          {{- with .Values.envSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: clients, containerPort: 7401}
            - {name: nodes, containerPort: 7402}
          # It may read back a long log first.
          startupProbe:
            httpGet: {path: /health, port: clients, scheme: HTTPS}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /health, port: clients, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # A node that hangs or is cut off is unready within four seconds.
          readinessProbe:
            httpGet: {path: /health/ready, port: clients, scheme: HTTPS}
            periodSeconds: 1
            timeoutSeconds: 1
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lineate}
            - {name: tmp, mountPath: /tmp}
            # Whole directories, because Kubernetes does not update a file that is mounted with `subPath`.
            - {name: settings, mountPath: /etc/lineate, readOnly: true}
            - {name: certificates, mountPath: /etc/lineate-tls, readOnly: true}
            {{- if .Values.filesSecret }}
            - {name: files, mountPath: /etc/lineate-files, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: settings
          configMap: {name: {{ $name }}}
        {{- include "lineate.keyVolume" . | nindent 8 }}
        {{- with .Values.filesSecret }}
        - name: files
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "lineate.claim" . | nindent 8 }}
---
# Machines are drained one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "lineate.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "lineate.labels" . }}
