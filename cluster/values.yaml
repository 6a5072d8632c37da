# The values of the Helm chart, which docs/operate/kubernetes.md explains. NAME is the name of the release.

nodes: 3                    # all of them vote, so use 3 or 5

image:
  repository: lineate       # where you have pushed the image of the Dockerfile
  tag: ""                   # by default the version of the chart
  pullSecrets: []           # names of Secrets

storage:                    # of each node; Kubernetes refuses later changes
  size: 100Gi
  className: ""

resources:                  # of each server, and of the Jobs that back up, restore and recover
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}

requireZones: true          # a pod waits unless it can be spread evenly over zones; false only prefers that
nodeSelector: {}
tolerations: []
platformAssignsUser: false  # true for OpenShift, which gives pods their user and `fsGroup`; otherwise both are 10001

settings: {}                # see docs/reference/settings.md; a change restarts one node after the other
envSecret: ""               # a Secret with variables for the servers, such as the credentials of sources
filesSecret: ""             # a Secret with files for the servers, such as a signing key, in /etc/lineate-files
serviceAccount: ""          # an existing account for the servers

tls:
  certManager: false        # cert-manager issues the certificate; otherwise you create the Secret NAME-certificates
  names: []                 # with cert-manager: further DNS names, such as that of a load balancer
  clusterDomain: cluster.local

clients:                    # the Service NAME-clients, and who may connect besides the pods of this namespace
  namespaces: []
  networks: []              # such as 10.0.0.0/8
  serviceType: ClusterIP
  annotations: {}

backup:
  target: ""                # a URL such as s3://bucket/backups, which turns backups on
  tokenSecret: ""           # a Secret whose key `token` has the role backup; by default the chart makes one
  envSecret: ""             # a Secret with the variables for the bucket
  serviceAccount: ""        # or an existing account that may use the bucket
  schedule: "0 * * * *"     # the alert LineateBackupOld expects a backup every hour
  keep: 48

monitoring:                 # needs the Prometheus Operator
  enabled: false
  tokenSecret: ""           # a Secret whose key `token` has the role metrics; by default the chart makes one
  namespace: monitoring     # where Prometheus runs; its pods may connect
  labels: {}                # by which Prometheus selects ServiceMonitors and rules
  alerts: true              # the alerts and the dashboard cover all clusters, so one release needs them
  dashboard: true

# Pass the following with --set, for one command. All servers are stopped while `restore.from` or `recover.node` is set.

restore:                    # reaches the bucket with `backup.envSecret` or `backup.serviceAccount`
  from: ""                  # the URL of the backups
  at: ""                    # a time; by default the end of the newest backup
  verifiers: []             # trust only backups that one of these keys has signed
  erasuresFrom: ""          # the URL of the newest backups of the old store, whose erasures are repeated
  noLaterErasures: false    # or: nothing was erased since the backup, or the old store is lost

recover:
  node: 0                   # the node that continues alone, after most volumes are lost for good
  acceptLoss: false         # confirms that you lose what only the other nodes had
