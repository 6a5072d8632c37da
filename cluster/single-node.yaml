# One server with every setting at its default: `lineate serve --config single-node.yaml`.
# docs/reference/settings.md explains them. Options take precedence over the environment, and both over this file.

data_dir: /var/lib/lineate
listen: 127.0.0.1:7401        # an address that other machines can reach also needs `tls`
# resp: 127.0.0.1:7403        # lookups with Redis clients
insecure: false
allowed_hosts: []             # names by which clients reach it before the first grant, besides addresses and localhost
# tls: {certificate: server.pem, key: server.key}   # files in PEM; with them, the port takes only TLS
# cache_bytes: 256MiB         # memory from which lookups are answered; by default a quarter of the memory limit, if there is one
log_bytes: 256MiB             # size of the Raft log at which it is truncated
keep_for_backups: 1d          # how long the log and merged files are kept for the next backup
# training_set_retention: 90d # older training sets lose their rows; see docs/removing-data.md
protect_records: true         # guards gated aliases and the results of checks; see docs/models/gates.md

bounds:
  connections: 4096
  idle_timeout: 10m           # closes connections without a request
  send_timeout: 60s           # aborts a training set that the client has stopped reading
  query_timeout: 1h           # how long a query in SQL may take
  drain_timeout: 20s          # how long requests in flight may take during shutdown

# signing: {keys: [/etc/lineate/signing.pem]}       # signs checkpoints of the ledger; see docs/audit/evidence.md
# objects: {url: "s3://bucket/lineate", after: 30d, cache_bytes: 1GiB}   # where old files go; see docs/operate/server.md#move-old-files
# connections: [{name: lake, projects: [shop], url: "s3://company/features"}]   # what views may read; see docs/sources.md

telemetry:
  # endpoint: http://127.0.0.1:4317   # OTLP over gRPC, traces and metrics
  log: info                   # or lineate_node=debug,info
  log_format: text            # or json
