{{/* The only label that selects servers. A StatefulSet cannot change its selector, so it stays that of the first manifests. */}}
{{- define "lineate.labels" -}}
{app.kubernetes.io/name: {{ .Release.Name }}}
{{- end }}

{{/* Not empty while a Job needs a volume for itself. */}}
{{- define "lineate.stopped" -}}
{{ if or .Values.restore.from .Values.recover.node }}true{{ end }}
{{- end }}

{{/* A Job cannot change, so each revision has its own. `helm template` counts no revisions, hence the hash. */}}
{{- define "lineate.revision" -}}
{{ .Release.Revision }}-{{ list .Values .Chart.Version (.Files.Get "members.sh") | toJson | sha256sum | trunc 5 }}
{{- end }}

{{/* The roles for which the Job `join` puts a token into the Secret NAME-ROLE-token, with spaces between them. */}}
{{- define "lineate.tokenRoles" -}}
{{ if and .Values.backup.target (not .Values.backup.tokenSecret) }}backup {{ end }}
{{- if and .Values.monitoring.enabled (not .Values.monitoring.tokenSecret) }}metrics{{ end }}
{{- end }}

{{- define "lineate.addresses" -}}
{{ range $index := until (int .Values.nodes) }}{{ if $index }},{{ end }}{{ $.Release.Name }}-{{ add1 $index }}.{{ $.Release.Name }}:7401{{ end }}
{{- end }}

{{- define "lineate.tlsSecret" -}}
{{ .Release.Name }}-{{ ternary "nodes" "certificates" .Values.tls.certManager }}
{{- end }}

{{- define "lineate.authorityFile" -}}
{{ ternary "ca.crt" "authority.pem" .Values.tls.certManager }}
{{- end }}

{{- define "lineate.authorityEnv" -}}
- {name: LINEATE_TLS_CA, value: /etc/lineate-tls/{{ include "lineate.authorityFile" . }}}
{{- end }}

{{/* The certificate of the node in the variable NODE, which has all roles. */}}
{{- define "lineate.keyEnv" -}}
{{ include "lineate.authorityEnv" . }}
- {name: LINEATE_TLS_CERT, value: /etc/lineate-tls/{{ ternary "tls.crt" "node-$(NODE).pem" .Values.tls.certManager }}}
- {name: LINEATE_TLS_KEY, value: /etc/lineate-tls/{{ ternary "tls.key" "node-$(NODE).key" .Values.tls.certManager }}}
{{- end }}

{{- define "lineate.keyVolume" -}}
- name: certificates
  secret: {secretName: {{ include "lineate.tlsSecret" . }}, defaultMode: 0440}
{{- end }}

{{- define "lineate.authorityVolume" -}}
- name: certificates
  secret:
    secretName: {{ include "lineate.tlsSecret" . }}
    items: [{key: {{ include "lineate.authorityFile" . }}, path: {{ include "lineate.authorityFile" . }}}]
{{- end }}

{{- define "lineate.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.storage.size }}}
{{- end }}

{{- define "lineate.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.platformAssignsUser }}
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* For a pod that does not call Kubernetes. Takes the name of its account, which may be empty. */}}
{{- define "lineate.account" -}}
automountServiceAccountToken: false
{{- with . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "lineate.container" -}}
name: lineate
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The spec of a Job that runs members.sh. Takes the root and the step. Only `join` gets the keys of the nodes. */}}
{{- define "lineate.membersJob" -}}
{{- $step := last . }}
{{- $joins := eq $step "join" }}
{{- with first . -}}
backoffLimit: {{ ternary 6 0 $joins }}
podFailurePolicy:
  rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]
template:
  metadata:
    labels: {app.kubernetes.io/name: {{ .Release.Name }}-{{ $step }}}
  spec:
    restartPolicy: Never
    serviceAccountName: {{ .Release.Name }}-members
    {{- include "lineate.pod" . | nindent 4 }}
    containers:
      - {{ include "lineate.container" . | indent 8 | trim }}
        env:
          - {name: NAME, value: {{ .Release.Name }}}
          - {name: NODES, value: {{ quote .Values.nodes }}}
          - {name: NODE, value: "1"}
          {{- with include "lineate.tokenRoles" . }}
          - {name: ROLES, value: {{ trim . | quote }}}
          {{- end }}
          {{- include (ternary "lineate.keyEnv" "lineate.authorityEnv" $joins) . | nindent 10 }}
        resources:
          requests: {cpu: 100m, memory: 128Mi}
          limits: {memory: 512Mi}
        volumeMounts:
          - {name: certificates, mountPath: /etc/lineate-tls, readOnly: true}
          - {name: tmp, mountPath: /tmp}
        command:
          - bash
          - -c
          - |
            {{- .Files.Get "members.sh" | trim | nindent 12 }}
        args: [members.sh, {{ $step }}]
    volumes:
      {{- include (ternary "lineate.keyVolume" "lineate.authorityVolume" $joins) . | nindent 6 }}
      - {name: tmp, emptyDir: {medium: Memory}}
{{- end }}
{{- end }}
