# cluster/kubernetes.yaml of release 0.16, whose installations must keep their volumes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: lineate
  labels: {app.kubernetes.io/name: lineate}
data:
  lineate.yaml: |
    data_dir: /var/lib/lineate
    listen: 0.0.0.0:7401
    tls:
      certificate: /etc/lineate-tls/node.pem
      key: /etc/lineate-tls/node.key
      authority: /etc/lineate-tls/authority.pem
    cluster:
      listen: 0.0.0.0:7402
      nodes:
        1: lineate-1.lineate:7402
        2: lineate-2.lineate:7402
        3: lineate-3.lineate:7402
---
apiVersion: v1
kind: Service
metadata:
  name: lineate
  labels: {app.kubernetes.io/name: lineate}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: lineate}
  # The nodes need each other's names before they are ready.
  publishNotReadyAddresses: true
  ports:
    - {name: clients, port: 7401}
    - {name: nodes, port: 7402}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: lineate
  labels: {app.kubernetes.io/name: lineate}
spec:
  serviceName: lineate
  replicas: 3
  ordinals: {start: 1}
  # The nodes become a cluster when all of them run.
  podManagementPolicy: Parallel
  # During an update, a node gets this time to catch up before the next one is restarted.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: lineate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: lineate}
    spec:
      # More than `drain_timeout`, and 5 s for telemetry.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: lineate}
      containers:
        - name: lineate
          image: lineate
          args: [serve, --config, /etc/lineate/lineate.yaml, --node, $(NODE)]
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            # For `kubectl exec`.
            - {name: LINEATE_TLS_CA, value: /etc/lineate-tls/authority.pem}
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
          readinessProbe:
            httpGet: {path: /health/ready, port: clients, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lineate}
            - {name: settings, mountPath: /etc/lineate, readOnly: true}
            # Each node sees only its own key. Kubernetes does not update these files: restart the pods after renewing them.
            - {name: certificates, mountPath: /etc/lineate-tls/node.pem, subPathExpr: node-$(NODE).pem, readOnly: true}
            - {name: certificates, mountPath: /etc/lineate-tls/node.key, subPathExpr: node-$(NODE).key, readOnly: true}
            - {name: certificates, mountPath: /etc/lineate-tls/authority.pem, subPath: authority.pem, readOnly: true}
      volumes:
        - name: settings
          configMap: {name: lineate}
        - name: certificates
          secret: {secretName: lineate-certificates, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lineate
  labels: {app.kubernetes.io/name: lineate}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: lineate}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lineate
  labels: {app.kubernetes.io/name: lineate}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: lineate}
  policyTypes: [Ingress]
  ingress:
    # Add the namespace of your Prometheus.
    - from: [{podSelector: {}}]
      ports: [{port: 7401}]
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: lineate}}}]
      ports: [{port: 7402}]
