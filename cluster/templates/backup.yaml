{{- $backup := .Values.backup }}
{{- if and $backup.target (not (include "lineate.stopped" .)) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-backup}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # The next run continues with what was copied.
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels: {app.kubernetes.io/name: {{ .Release.Name }}-backup}
        spec:
          restartPolicy: Never
          {{- include "lineate.account" $backup.serviceAccount | nindent 10 }}
          {{- include "lineate.pod" . | nindent 10 }}
          containers:
            - {{ include "lineate.container" . | indent 14 | trim }}
              command: [bash, -c, 'lineate backup "$TARGET" && lineate backup prune "$TARGET" --keep {{ int $backup.keep }}']
              env:
                - {name: TARGET, value: {{ quote $backup.target }}}
                - {name: LINEATE_ADDR, value: {{ include "lineate.addresses" . | quote }}}
                - {name: LINEATE_TOKEN, value: "@/etc/lineate-token/token"}
                {{- include "lineate.authorityEnv" . | nindent 16 }}
              {{- with $backup.envSecret }}
              envFrom: [{secretRef: {name: {{ quote . }}}}]
              {{- end }}
              resources: {{ toJson .Values.resources }}
              volumeMounts:
                - {name: certificates, mountPath: /etc/lineate-tls, readOnly: true}
                - {name: token, mountPath: /etc/lineate-token, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            {{- include "lineate.authorityVolume" . | nindent 12 }}
            - name: token
              secret:
                secretName: {{ $backup.tokenSecret | default (print .Release.Name "-backup-token") | quote }}
                defaultMode: 0440
            - {name: tmp, emptyDir: {}}
{{- end }}
