{{- $restore := .Values.restore }}
{{- if $restore.from }}
{{- if eq (empty $restore.erasuresFrom) (empty $restore.noLaterErasures) }}
  {{- fail "a backup still has the people who were erased after it; set either restore.erasuresFrom or restore.noLaterErasures" }}
{{- end }}
{{- if eq (trimSuffix "/" $restore.from) (trimSuffix "/" .Values.backup.target) }}
  {{- fail "a restored store has its own identity; set backup.target to a new place" }}
{{- end }}
{{- if dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) }}
  {{- fail "this release has servers; restore into another namespace, or uninstall it first" }}
{{- end }}
{{- range untilStep 2 10 1 }}
  {{- $claim := printf "data-%s-%d" $.Release.Name . }}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
    {{- fail (printf "a restore needs new volumes, but the claim %s exists" $claim) }}
  {{- end }}
{{- end -}}
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ .Release.Name }}-1
  labels: {{ include "lineate.labels" . }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    # Forbids the Job `join` to found a cluster, even if the restore has failed.
    lineate/restored: "true"
spec:
  {{- include "lineate.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-restore-{{ include "lineate.revision" . }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-restore}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Release.Name }}-restore}
    spec:
      restartPolicy: Never
      {{- include "lineate.account" .Values.backup.serviceAccount | nindent 6 }}
      {{- include "lineate.pod" . | nindent 6 }}
      containers:
        - {{ include "lineate.container" . | indent 10 | trim }}
          args:
            - restore
            - {{ quote $restore.from }}
            - --data-dir=/var/lib/lineate
            - --node=1
            {{- with $restore.at }}
            - {{ print "--at=" . | quote }}
            {{- end }}
            {{- range $restore.verifiers }}
            - {{ print "--verifier=" . | quote }}
            {{- end }}
            {{- with $restore.erasuresFrom }}
            - {{ print "--erasures-from=" . | quote }}
            {{- end }}
            {{- if $restore.noLaterErasures }}
            - --no-later-erasures
            {{- end }}
          {{- with .Values.backup.envSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lineate}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ .Release.Name }}-1}}
        - {name: tmp, emptyDir: {}}
{{- else if compact (values $restore) }}
  {{- fail "a restore needs restore.from" }}
{{- end }}
