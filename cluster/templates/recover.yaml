{{- with $node := int .Values.recover.node }}
{{- if not $.Values.recover.acceptLoss }}
  {{- fail "a recovery loses what only the other nodes have; confirm that with recover.acceptLoss" }}
{{- end }}
{{- if or $.Values.restore.from (gt $node (int $.Values.nodes)) }}
  {{- fail "recover.node must be one of the nodes, and cannot be combined with restore.from" }}
{{- end -}}
# A hook, so that a rollback to this revision does not recover again.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-recover
  labels: {app.kubernetes.io/name: {{ $.Release.Name }}-recover}
  annotations:
    helm.sh/hook: post-install,post-upgrade
spec:
  # It fails until the server has released the directory.
  backoffLimit: 4
  # Its pods keep the claim from being deleted.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $.Release.Name }}-recover}
    spec:
      restartPolicy: Never
      {{- include "lineate.account" "" | nindent 6 }}
      {{- include "lineate.pod" $ | nindent 6 }}
      containers:
        - {{ include "lineate.container" $ | indent 10 | trim }}
          args: [cluster, recover, --data-dir=/var/lib/lineate, --yes]
          resources: {{ toJson $.Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lineate}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $.Release.Name }}-{{ $node }}}}
{{- end }}
