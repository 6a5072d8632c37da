{{- $name := .Release.Name }}
{{- $secrets := list (print $name "-operator") }}
{{- range include "lineate.tokenRoles" . | splitList " " | compact }}
  {{- $secrets = append $secrets (printf "%s-%s-token" $name .) }}
{{- end }}
{{- range $secrets }}
# The Job `join` adds the keys `token` and `store`. Like the volumes, this outlives the release.
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {{ include "lineate.labels" $ }}
  annotations: {helm.sh/resource-policy: keep}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-members
  labels: {{ include "lineate.labels" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-members
  labels: {{ include "lineate.labels" . }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ join ", " $secrets }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-{{ $name }}-1], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-members
  labels: {{ include "lineate.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-members}
subjects: [{kind: ServiceAccount, name: {{ $name }}-members}]
{{- if not (include "lineate.stopped" .) }}
---
# Not a hook: `helm --wait` would run that when the pods are ready, and they need this Job to get ready.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-join-{{ include "lineate.revision" . }}
  labels: {app.kubernetes.io/name: {{ $name }}-join}
spec:
  {{- include "lineate.membersJob" (list . "join") | nindent 2 }}
---
# If this fails, the StatefulSet keeps its pods.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {app.kubernetes.io/name: {{ $name }}-shrink}
  annotations:
    helm.sh/hook: pre-rollback{{ if .Release.IsUpgrade }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "lineate.membersJob" (list . "shrink") | nindent 2 }}
{{- end }}
