{{- $name := .Release.Name }}
{{- if .Values.tls.certManager -}}
# A certificate with the name of a node has all roles. So the release has an authority of its own, and takes no other issuer.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{ include "lineate.labels" . }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-authority
  labels: {{ include "lineate.labels" . }}
spec:
  secretName: {{ $name }}-authority
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h
  # With the same key, clients trust the nodes after a renewal, too.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-authority
  labels: {{ include "lineate.labels" . }}
spec:
  ca: {secretName: {{ $name }}-authority}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-nodes
  labels: {{ include "lineate.labels" . }}
spec:
  secretName: {{ include "lineate.tlsSecret" . }}
  issuerRef: {kind: Issuer, name: {{ $name }}-authority}
  commonName: node-1
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  ipAddresses: [127.0.0.1]
  # For as many nodes as the chart allows, so that a new one need not wait for a certificate.
  dnsNames:
    {{- $hosts := list (print $name "-clients") }}
    {{- range untilStep 1 10 1 }}
    - node-{{ . }}
    {{- $hosts = append $hosts (printf "%s-%d.%s" $name . $name) }}
    {{- end }}
    {{- range $hosts }}
    - {{ . }}
    - {{ . }}.{{ $.Release.Namespace }}.svc
    - {{ . }}.{{ $.Release.Namespace }}.svc.{{ $.Values.tls.clusterDomain }}
    {{- end }}
    {{- range append .Values.tls.names "localhost" }}
    - {{ quote . }}
    {{- end }}
{{- else }}
  {{- /* This finds nothing in `helm template`. */}}
  {{- with $files := (lookup "v1" "Secret" .Release.Namespace (include "lineate.tlsSecret" .)).data }}
    {{- if hasKey $files "authority.key" }}
      {{- fail (printf "remove authority.key from the Secret %s-certificates, because the servers could read it" $name) }}
    {{- end }}
    {{- range until (int $.Values.nodes) }}
      {{- if not (hasKey $files (printf "node-%d.key" (add1 .))) }}
        {{- fail (printf "the Secret %s-certificates lacks node %d; add it with `lineate cluster certificates --nodes`" $name (add1 .)) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
