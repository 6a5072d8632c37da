# Alerts for Prometheus. Load them with `rule_files` in prometheus.yml, and give the scrape job of all nodes the name `lineate`:
#
#   scrape_configs:
#     - job_name: lineate
#       static_configs: [{targets: ["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"], labels: {cluster: production}}]
#       authorization: {credentials_file: lineate.token}
#       scheme: https
#       tls_config: {ca_file: authority.pem}
#
# `lineate access grant prometheus --role metrics` prints the token. Without it, scrapes fail once a store has a grant, and LineateStopped fires.
# Leave out `authorization` for a store without grants, and the last two lines for one without TLS.
#
# If one Prometheus scrapes several clusters, their targets must differ in the label `cluster` or `namespace`.
#
# docs/operate/runbook.md has a section for each alert. The limits suit most stores; those about views and values depend on your data.
groups:
  - name: lineate-cluster
    rules:
      - alert: LineateStopped
        # A cluster of which no node answers is only known by `up`.
        expr: >-
          (sum by (job, cluster, namespace) (lineate_leads) or 0 * count by (job, cluster, namespace) (up{job="lineate"})) < 1
          or (absent(lineate_leads) unless on () up{job="lineate"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node leads, so nothing is written, and only lookups that may be old are answered
          runbook_url: docs/operate/runbook.md#lineatestopped
      - alert: LineateNodeDown
        expr: up{job="lineate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook_url: docs/operate/runbook.md#lineatenodedown
      - alert: LineateNodeCutOff
        expr: lineate_follower_reached == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not hear node {{ $labels.node }}"
          runbook_url: docs/operate/runbook.md#lineatenodecutoff
      - alert: LineateNodeBehind
        expr: lineate_replication_lag_seconds > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is {{ $value | humanizeDuration }} behind the leader"
          runbook_url: docs/operate/runbook.md#lineatenodebehind
      - alert: LineateNodeSlow
        # From there on it answers no requests itself.
        expr: lineate_unapplied_entries > 16384
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not applied {{ $value }} committed changes"
          runbook_url: docs/operate/runbook.md#lineatenodeslow
      - alert: LineateFilesMissing
        expr: lineate_missing_files > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} still lacks {{ $value }} files"
          runbook_url: docs/operate/runbook.md#lineatefilesmissing
      - alert: LineateManyElections
        expr: sum by (job, cluster, namespace) (increase(lineate_elections_won_total[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Another node became the leader {{ $value | humanize }} times in an hour"
          runbook_url: docs/operate/runbook.md#lineatemanyelections
      - alert: LineateStatesDiffer
        expr: lineate_differing_nodes > 0
        labels: {severity: critical}
        annotations:
          summary: The nodes have different data
          runbook_url: docs/operate/runbook.md#lineatestatesdiffer
      - alert: LineateBackupOld
        # For hourly backups. The time is 0 before the first one, and a node that was away has an earlier time than the others.
        expr: time() - max by (job, cluster, namespace) (lineate_last_backup_timestamp_seconds) > 2 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: There is no complete backup of the last three hours
          runbook_url: docs/operate/runbook.md#lineatebackupold

  - name: lineate-node
    rules:
      - alert: LineateFilesDamaged
        expr: lineate_damaged_files > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged files"
          runbook_url: docs/operate/runbook.md#lineatefilesdamaged
      - alert: LineateObjectStoreFault
        expr: lineate_object_store_fault > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store"
          runbook_url: docs/operate/runbook.md#lineateobjectstorefault
      - alert: LineateDiskFailing
        expr: increase(lineate_repaired_files_total[7d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} replaced {{ $value | humanize }} damaged files within a week"
          runbook_url: docs/operate/runbook.md#lineatediskfailing
      - alert: LineateClockFault
        expr: lineate_clock_fault == 1
        labels: {severity: critical}
        annotations:
          summary: "The system clock of {{ $labels.instance }} cannot be trusted"
          runbook_url: docs/operate/runbook.md#lineateclockfault
      - alert: LineateDiskLow
        # Writes are refused below 64 MiB.
        expr: lineate_disk_available_bytes < 5 * 1024 ^ 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk left"
          runbook_url: docs/operate/runbook.md#lineatedisklow
      - alert: LineateCertificateExpires
        # Lower the limit for certificates that are valid for less than three months.
        expr: lineate_certificate_expiry_seconds < 21 * 24 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.of }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbook.md#lineatecertificateexpires
      - alert: LineateRequestsFail
        expr: sum by (job, cluster, namespace, instance) (rate(lineate_requests_total{code=~"Internal|DataLoss|Unknown|500"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails requests that it should answer"
          runbook_url: docs/operate/runbook.md#lineaterequestsfail
      - alert: LineateLookupsSlow
        # The slowest protocol counts, so that a busy and fast one cannot hide it.
        expr: >-
          max by (job, cluster, namespace) (histogram_quantile(0.99,
          sum by (job, cluster, namespace, le, method) (rate(lineate_request_duration_seconds_bucket{
          method=~"/lineate.v1.Online/GetFeatures|/v1/lookup/|/get-online-features|resp"}[5m]))) > 0.1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One lookup in a hundred takes more than {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbook.md#lineatelookupsslow

  - name: lineate-data
    rules:
      - alert: LineateViewStale
        # A node that is cut off does not have the newest rows. Change the limit for views that get rows less often than daily.
        expr: min by (job, cluster, namespace, view) (lineate_newest_row_age_seconds) > 26 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "View {{ $labels.view }} has got no rows for {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbook.md#lineateviewstale
      - alert: LineateSourceLags
        # The lag of files and tables rises to their `every`, or twice that. Change the limit if that is an hour or more.
        expr: max by (job, cluster, namespace, project, view) (lineate_source_lag_seconds) > 2 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The source of {{ $labels.project }}/{{ $labels.view }} is {{ $value | humanizeDuration }} behind"
          runbook_url: docs/operate/runbook.md#lineatesourcelags
      - alert: LineateErasureOverdue
        expr: max by (job, cluster, namespace) (lineate_erasures_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} requests to erase rows have missed their deadlines"
          runbook_url: docs/operate/runbook.md#lineateerasureoverdue
      - alert: LineateChecksFailing
        expr: max by (job, cluster, namespace) (lineate_checks_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} checks fail or are unknown"
          runbook_url: docs/operate/runbook.md#lineatechecksfailing
      - alert: LineateValuesExpired
        expr: >-
          sum by (job, cluster, namespace, project, service) (rate(lineate_values_looked_up_total{status="expired"}[15m]))
          / sum by (job, cluster, namespace, project, service) (rate(lineate_values_looked_up_total[15m])) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the values of {{ $labels.service }} are expired"
          runbook_url: docs/operate/runbook.md#lineatevaluesexpired
      - alert: LineateValuesMissing
        expr: >-
          sum by (job, cluster, namespace, project, service) (rate(lineate_values_looked_up_total{status=~"null|absent"}[15m]))
          / sum by (job, cluster, namespace, project, service) (rate(lineate_values_looked_up_total[15m])) > 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the values of {{ $labels.service }} are null or absent"
          runbook_url: docs/operate/runbook.md#lineatevaluesmissing
