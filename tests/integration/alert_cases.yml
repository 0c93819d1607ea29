# Cases for `promtool test rules`, with one sample a minute. Each compares all alerts that fire.
rule_files: [../../deploy/monitoring/alerts.yml]

tests:
  - name: a crash loop fires, and many replicas that restart once do not
    interval: 1m
    input_series:
      - {series: 'pyswarm_service_restarts_total{instance="m1",service="web",stack="shop"}', values: 0+3x10}
      - {series: 'pyswarm_service_restarts_total{instance="m1",service="api",stack="shop"}', values: 0 0 50x8}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="PyswarmServiceCrashLooping",alertstate="firing",severity="critical",service="web",stack="shop"}
            value: 1

  - name: a lost node keeps firing through a change of leader
    interval: 1m
    input_series:
      - {series: 'pyswarm_node_up{instance="m1",node="w1",node_id="id1"}', values: 1 0 0 0 stale}
      - {series: 'pyswarm_node_up{instance="m2",node="w1",node_id="id1"}', values: _ _ _ _ 0}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="PyswarmNodeDown",alertstate="firing",severity="critical",node="w1",node_id="id1"}
            value: 1

  - name: a failed backup fires if the leader reports it
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x5}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x5}
      - {series: 'pyswarm_node_up{instance="m1",node="w1",node_id="id1"}', values: 1x5}
      - {series: 'pyswarm_volume_backup_failed{instance="m1",host="w1",volume="db"}', values: 0 0 1x3}
      - {series: 'pyswarm_volume_backup_failed{instance="m2",host="w1",volume="files"}', values: 1x5}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="PyswarmBackupFailed",alertstate="firing",severity="warning",host="w1",volume="db"}
            value: 1

  - name: a healthy swarm fires nothing
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_raft_storage_full{instance="m1"}', values: 0x30}
      - {series: 'pyswarm_agent_session_connected{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_agent_engine_up{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_node_up{instance="m1",node="w1"}', values: 1x30}
      - {series: 'pyswarm_node_disk_used_bytes{instance="m1",node="w1"}', values: 50x30}
      - {series: 'pyswarm_node_disk_size_bytes{instance="m1",node="w1"}', values: 100x30}
      - {series: 'pyswarm_service_restarts_total{instance="m1",service="web"}', values: 0x10 1x19}
      - {series: 'pyswarm_service_replicas_desired{instance="m1",service="web"}', values: 2x30}
      - {series: 'pyswarm_service_replicas_healthy{instance="m1",service="web"}', values: 0 1 2x28}
      - {series: 'pyswarm_service_replicas_desired{instance="m1",service="off"}', values: 0x30}
      - {series: 'pyswarm_service_replicas_healthy{instance="m1",service="off"}', values: 0x30}
      - {series: 'pyswarm_service_update_state{instance="m1",service="web",state="completed"}', values: 1x30}
      - {series: 'pyswarm_service_job_last_success{instance="m1",service="migrate"}', values: 1x30}
      - {series: 'pyswarm_service_http_requests_total{instance="m1",service="web",code="200"}', values: 0+100x30}
      - {series: 'pyswarm_service_http_requests_total{instance="m1",service="web",code="502"}', values: 0+1x30}
      - {series: 'pyswarm_domains{instance="m1",state="failed"}', values: 0x30}
      - {series: 'pyswarm_volume_used_bytes{instance="m1",volume="db"}', values: 50x30}
      - {series: 'pyswarm_volume_size_bytes{instance="m1",volume="db"}', values: 100x30}
      - {series: 'pyswarm_volume_backup_failed{instance="m1",host="w1",volume="db"}', values: 0x30}
      - {series: 'pyswarm_volume_backup_age_seconds{instance="m1",host="w1",volume="db"}', values: 0+60x30}
      - {series: 'pyswarm_volume_backup_interval_seconds{instance="m1",host="w1",volume="db"}', values: 3600x30}
      - {series: 'pyswarm_standby_age_seconds{instance="m1",volume="db",node_id="id2"}', values: 10x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
