# Which alerts of cluster/alerts.yaml fire, for `promtool test rules`.
rule_files: [../../cluster/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: nothing is wrong, but for a node that was cut off and does not have the newest rows
    interval: 1m
    input_series:
      - {series: 'up{job="lineate", instance="a"}', values: 1x2000}
      - {series: 'up{job="lineate", instance="b"}', values: 1x2000}
      - {series: 'lineate_leads{job="lineate", instance="a"}', values: 1x2000}
      - {series: 'lineate_leads{job="lineate", instance="b"}', values: 0x2000}
      - {series: 'lineate_follower_reached{job="lineate", instance="a", node="2"}', values: 1x2000}
      - {series: 'lineate_replication_lag_seconds{job="lineate", instance="a", node="2"}', values: 0.1x2000}
      - {series: 'lineate_unapplied_entries{job="lineate", instance="a"}', values: 3x2000}
      - {series: 'lineate_missing_files{job="lineate", instance="a"}', values: 0x2000}
      - {series: 'lineate_elections_won_total{job="lineate", instance="a"}', values: 1x2000}
      - {series: 'lineate_differing_nodes{job="lineate", instance="a"}', values: 0x2000}
      - {series: 'lineate_damaged_files{job="lineate", instance="a"}', values: 0x2000}
      - {series: 'lineate_object_store_fault{job="lineate", instance="a"}', values: 0x2000}
      - {series: 'lineate_repaired_files_total{job="lineate", instance="a"}', values: 2x2000}
      - {series: 'lineate_clock_fault{job="lineate", instance="a"}', values: 0x2000}
      - {series: 'lineate_disk_available_bytes{job="lineate", instance="a"}', values: 1e11x2000}
      - {series: 'lineate_requests_total{job="lineate", instance="a", code="Internal"}', values: 4x2000}
      - {series: 'lineate_requests_total{job="lineate", instance="a", code="NotFound"}', values: 0+9x2000}
      - series: 'lineate_request_duration_seconds_bucket{job="lineate", instance="a", method="/lineate.v1.Online/GetFeatures", le="0.01"}'
        values: 0+100x2000
      - series: 'lineate_request_duration_seconds_bucket{job="lineate", instance="a", method="/lineate.v1.Online/GetFeatures", le="+Inf"}'
        values: 0+100x2000
      - {series: 'lineate_newest_row_age_seconds{job="lineate", instance="a", view="p/v"}', values: 60x2000}
      - {series: 'lineate_source_lag_seconds{job="lineate", instance="a", project="p", view="v"}', values: 120x2000}
      - {series: 'lineate_newest_row_age_seconds{job="lineate", instance="b", view="p/v"}', values: 0+60x2000}
      - {series: 'lineate_values_looked_up_total{job="lineate", instance="a", service="p/s", status="present"}', values: 0+99x2000}
      - {series: 'lineate_values_looked_up_total{job="lineate", instance="a", service="p/s", status="null"}', values: 0+1x2000}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30h
        exp_samples: []

  - name: everything is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="lineate", instance="a"}', values: 1x120}
      - {series: 'up{job="lineate", instance="b"}', values: 0x120}
      - {series: 'lineate_leads{job="lineate", instance="a"}', values: 0x120}
      - {series: 'lineate_follower_reached{job="lineate", instance="a", node="2"}', values: 0x120}
      - {series: 'lineate_replication_lag_seconds{job="lineate", instance="a", node="2"}', values: 31x120}
      - {series: 'lineate_unapplied_entries{job="lineate", instance="a"}', values: 16385x120}
      - {series: 'lineate_missing_files{job="lineate", instance="a"}', values: 1x120}
      - {series: 'lineate_elections_won_total{job="lineate", instance="a"}', values: 0+1x120}
      - {series: 'lineate_differing_nodes{job="lineate", instance="a"}', values: 1x120}
      - {series: 'lineate_damaged_files{job="lineate", instance="a"}', values: 1x120}
      - {series: 'lineate_object_store_fault{job="lineate", instance="a"}', values: 1x120}
      - {series: 'lineate_repaired_files_total{job="lineate", instance="a"}', values: 0x60 1x60}
      - {series: 'lineate_clock_fault{job="lineate", instance="a"}', values: 1x120}
      - {series: 'lineate_disk_available_bytes{job="lineate", instance="a"}', values: 5e9x120}
      - {series: 'lineate_requests_total{job="lineate", instance="a", code="Internal"}', values: 0+1x120}
      - series: 'lineate_request_duration_seconds_bucket{job="lineate", instance="a", method="/lineate.v1.Online/GetFeatures", le="0.1"}'
        values: 0+98x120
      - series: 'lineate_request_duration_seconds_bucket{job="lineate", instance="a", method="/lineate.v1.Online/GetFeatures", le="0.2"}'
        values: 0+100x120
      - series: 'lineate_request_duration_seconds_bucket{job="lineate", instance="a", method="/lineate.v1.Online/GetFeatures", le="+Inf"}'
        values: 0+100x120
      - {series: 'lineate_newest_row_age_seconds{job="lineate", instance="a", view="p/v"}', values: 100000x120}
      - {series: 'lineate_source_lag_seconds{job="lineate", instance="a", project="p", view="v"}', values: 8000+60x120}
      - {series: 'lineate_values_looked_up_total{job="lineate", instance="a", service="p/s", status="present"}', values: 0+70x120}
      - {series: 'lineate_values_looked_up_total{job="lineate", instance="a", service="p/s", status="expired"}', values: 0+6x120}
      - {series: 'lineate_values_looked_up_total{job="lineate", instance="a", service="p/s", status="absent"}', values: 0+24x120}
      - {series: 'lineate_checks_failing{job="lineate", instance="a"}', values: 1x120}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="LineateChecksFailing"}', value: 1}
          - {labels: '{alertname="LineateClockFault"}', value: 1}
          - {labels: '{alertname="LineateDiskFailing"}', value: 1}
          - {labels: '{alertname="LineateDiskLow"}', value: 1}
          - {labels: '{alertname="LineateFilesDamaged"}', value: 1}
          - {labels: '{alertname="LineateFilesMissing"}', value: 1}
          - {labels: '{alertname="LineateLookupsSlow"}', value: 1}
          - {labels: '{alertname="LineateManyElections"}', value: 1}
          - {labels: '{alertname="LineateNodeBehind"}', value: 1}
          - {labels: '{alertname="LineateNodeCutOff"}', value: 1}
          - {labels: '{alertname="LineateNodeDown"}', value: 1}
          - {labels: '{alertname="LineateNodeSlow"}', value: 1}
          - {labels: '{alertname="LineateObjectStoreFault"}', value: 1}
          - {labels: '{alertname="LineateRequestsFail"}', value: 1}
          - {labels: '{alertname="LineateSourceLags"}', value: 1}
          - {labels: '{alertname="LineateStatesDiffer"}', value: 1}
          - {labels: '{alertname="LineateStopped"}', value: 1}
          - {labels: '{alertname="LineateValuesExpired"}', value: 1}
          - {labels: '{alertname="LineateValuesMissing"}', value: 1}
          - {labels: '{alertname="LineateViewStale"}', value: 1}

  - name: the JSON API fails and is slow, beside many fast lookups over gRPC
    interval: 1m
    input_series:
      - {series: 'lineate_leads{job="lineate", instance="a"}', values: 1x30}
      - {series: 'lineate_requests_total{instance="a", method="/v1/lookup/", code="500"}', values: 0+1x30}
      - {series: 'lineate_requests_total{instance="b", method="/v1/lookup/", code="503"}', values: 0+1x30}
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/v1/lookup/", le="0.1"}'
        values: 0+0x30
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/v1/lookup/", le="0.2"}'
        values: 0+9x30
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/v1/lookup/", le="+Inf"}'
        values: 0+9x30
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/lineate.v1.Online/GetFeatures", le="0.1"}'
        values: 0+9000x30
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/lineate.v1.Online/GetFeatures", le="0.2"}'
        values: 0+9000x30
      - series: 'lineate_request_duration_seconds_bucket{instance="a", method="/lineate.v1.Online/GetFeatures", le="+Inf"}'
        values: 0+9000x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LineateLookupsSlow"}', value: 1}
          - {labels: '{alertname="LineateRequestsFail"}', value: 1}

  - name: no node answers at all
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertname="LineateStopped", alertstate="firing", severity="critical"}', value: 1}

  - name: a healthy cluster hides nothing of the others
    interval: 1m
    input_series:
      - {series: 'up{job="lineate", cluster="fine", instance="a"}', values: 1x240}
      - {series: 'lineate_leads{job="lineate", cluster="fine", instance="a"}', values: 1x240}
      - {series: 'lineate_last_backup_timestamp_seconds{job="lineate", cluster="fine", instance="a"}', values: 0+60x240}
      - {series: 'lineate_last_backup_timestamp_seconds{job="lineate", cluster="fine", instance="new"}', values: 0x240}
      - {series: 'lineate_newest_row_age_seconds{job="lineate", cluster="fine", instance="a", view="p/v"}', values: 1x240}
      - {series: 'lineate_leads{job="lineate", cluster="split", instance="b"}', values: 0x240}
      - {series: 'lineate_last_backup_timestamp_seconds{job="lineate", cluster="split", instance="b"}', values: 0x240}
      - {series: 'lineate_newest_row_age_seconds{job="lineate", cluster="split", instance="b", view="p/v"}', values: 1e6x240}
      - {series: 'up{job="lineate", namespace="down", instance="c"}', values: 0x240}
    promql_expr_test:
      - expr: count by (alertname, cluster, namespace) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="LineateBackupOld", cluster="split"}', value: 1}
          - {labels: '{alertname="LineateStopped", cluster="split"}', value: 1}
          - {labels: '{alertname="LineateViewStale", cluster="split"}', value: 1}
          - {labels: '{alertname="LineateNodeDown", namespace="down"}', value: 1}
          - {labels: '{alertname="LineateStopped", namespace="down"}', value: 1}
