# Cases for `promtool test rules`, with one sample a minute. Each compares all alerts that fire, except the two that
# fire without any input.
rule_files: [../../deploy/monitoring/alerts.yml]

tests:
  - name: without targets
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_term{instance="m1"}', values: 1x3}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="Watchdog"}', value: 1}
          - {labels: '{alertname="PyswarmNoNodesDiscovered",job="pyswarm"}', value: 1}

  - name: no manager runs
    interval: 1m
    input_series:
      - {series: 'pyswarm_agent_session_connected{instance="w1"}', values: 0x3}
    promql_expr_test:
      - expr: &firing sum without (alertstate, severity) (ALERTS{alertstate="firing",alertname!~"Watchdog|PyswarmNoNodesDiscovered"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="PyswarmNoLeader"}', value: 1}
          - {labels: '{alertname="PyswarmNodeDisconnected",instance="w1"}', value: 1}

  - name: one manager of three is missing, and another's disk is full
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_raft_members{instance="m1"}', values: 3x6}
      - {series: 'pyswarm_raft_members{instance="m2"}', values: 3x6}
      - {series: 'pyswarm_raft_storage_full{instance="m2"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PyswarmManagerMissing"}', value: 1}
          - {labels: '{alertname="PyswarmManagerDiskFull",instance="m2"}', value: 1}

  - name: a part fails, a daemon crashes, and a manager has stopped
    interval: 1m
    input_series:
      - {series: 'pyswarm_failure{instance="w1",kind="part",process="daemon",part="agent.trash",error="OSError"}', values: 1x1}
      - {series: 'pyswarm_failure{instance="w2",kind="crashes",process="daemon",error="killed"}', values: 1x1}
      - {series: 'pyswarm_failure{instance="m1",kind="stopped",process="manager",error="damaged"}', values: 1x1}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="PyswarmPartFailing",instance="w1",kind="part",process="daemon",part="agent.trash",error="OSError"}', value: 1}
          - {labels: '{alertname="PyswarmProcessCrashing",instance="w2",kind="crashes",process="daemon",error="killed"}', value: 1}
          - {labels: '{alertname="PyswarmManagerStopped",instance="m1",kind="stopped",process="manager",error="damaged"}', value: 1}

  - name: a lost node keeps firing through a change of leader
    interval: 1m
    input_series:
      - {series: 'pyswarm_node_up{instance="m1",node="w1",node_id="id1"}', values: 1 0 0 0 stale}
      - {series: 'pyswarm_node_up{instance="m2",node="w1",node_id="id1"}', values: _ _ _ _ _ 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PyswarmNodeDown",node="w1",node_id="id1"}', value: 1}

  - name: w1 was drained and stopped, w2 is lost, and w3 has left, joined again and is cut off
    interval: 1m
    input_series:
      - {series: 'pyswarm_node_up{instance="m1",node="w1",node_id="id1"}', values: 0x3}
      - {series: 'pyswarm_node_down_on_purpose{instance="m1",node="w1",node_id="id1"}', values: 1x3}
      - {series: 'up{job="pyswarm",instance="w1"}', values: 0x3}
      - {series: 'pyswarm_overlay_peer_unreachable{instance="m1",host="w1"}', values: 1x3}
      - {series: 'pyswarm_node_up{instance="m1",node="w2",node_id="id2"}', values: 0x3}
      - {series: 'pyswarm_node_down_on_purpose{instance="m1",node="w2",node_id="id2"}', values: 0x3}
      - {series: 'pyswarm_node_up{instance="m1",node="w3",node_id="old"}', values: 0x3}
      - {series: 'pyswarm_node_down_on_purpose{instance="m1",node="w3",node_id="old"}', values: 1x3}
      - {series: 'pyswarm_node_up{instance="m1",node="w3",node_id="new"}', values: 1x3}
      - {series: 'pyswarm_node_down_on_purpose{instance="m1",node="w3",node_id="new"}', values: 0x3}
      - {series: 'up{job="pyswarm",instance="w3"}', values: 0x3}
      - {series: 'pyswarm_overlay_peer_unreachable{instance="m1",host="w3"}', values: 1x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="PyswarmNodeDown",node="w2",node_id="id2"}', value: 1}
          - {labels: '{alertname="PyswarmPeerUnreachable",node="w3"}', value: 1}
          - {labels: '{alertname="PyswarmMetricsUnreachable",instance="w3",job="pyswarm",node="w3"}', value: 1}

  - name: an engine is down, and a disk nearly full
    interval: 1m
    input_series:
      - {series: 'pyswarm_agent_engine_up{instance="w1"}', values: 0x6}
      - {series: 'pyswarm_node_disk_used_bytes{instance="m1",node="w2"}', values: 95x6}
      - {series: 'pyswarm_node_disk_size_bytes{instance="m1",node="w2"}', values: 100x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PyswarmEngineDown",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmNodeDiskNearlyFull",node="w2"}', value: 1}

  - name: a node's certificate and the root expire, and one that is not due for renewal is quiet
    interval: 1m
    input_series:
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w1",certificate="node"}', values: 500000x16}
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w2",certificate="node"}', values: 1600000x16}
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w1",certificate="root"}', values: 7000000x16}
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w2",certificate="root"}', values: 7000000x16}
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PyswarmNodeCertificateExpiring",certificate="node",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmRootCertificateExpiring"}', value: 1}

  - name: short-lived certificates fire only once their renewal is overdue
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x16}
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w1",certificate="node"}', values: 14000x16}
      - {series: 'pyswarm_certificate_lifetime_seconds{instance="w1",certificate="node"}', values: 86400x16}
      - {series: 'pyswarm_certificate_expiry_timestamp_seconds{instance="w2",certificate="node"}', values: 18000x16}
      - {series: 'pyswarm_certificate_lifetime_seconds{instance="w2",certificate="node"}', values: 86400x16}
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m1",service="web",domain="a.test"}', values: 120000x16}
      - {series: 'pyswarm_service_certificate_lifetime_seconds{instance="m1",service="web",domain="a.test"}', values: 518400x16}
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m1",service="web",domain="b.test"}', values: 170000x16}
      - {series: 'pyswarm_service_certificate_lifetime_seconds{instance="m1",service="web",domain="b.test"}', values: 518400x16}
      # 30 days are left of a year.
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m1",service="web",domain="c.test"}', values: 2592000x16}
      - {series: 'pyswarm_service_certificate_lifetime_seconds{instance="m1",service="web",domain="c.test"}', values: 31536000x16}
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PyswarmNodeCertificateExpiring",certificate="node",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmCertificateExpiring",service="web",domain="a.test"}', value: 1}

  - name: a crash loop fires, and many replicas that restart once do not
    interval: 1m
    input_series:
      - {series: 'pyswarm_service_restarts_total{instance="m1",service="web",stack="shop"}', values: 0+3x10}
      - {series: 'pyswarm_service_restarts_total{instance="m1",service="api",stack="shop"}', values: 0 0 50x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PyswarmServiceCrashLooping",service="web",stack="shop"}', value: 1}

  - name: services lack some or all of their replicas
    interval: 1m
    input_series:
      - {series: 'pyswarm_service_replicas_desired{instance="m1",service="web"}', values: 3x11}
      - {series: 'pyswarm_service_replicas_healthy{instance="m1",service="web"}', values: 2x11}
      - {series: 'pyswarm_service_replicas_desired{instance="m1",service="db"}', values: 1x11}
      - {series: 'pyswarm_service_replicas_healthy{instance="m1",service="db"}', values: 1x7 0x3}
      - {series: 'pyswarm_service_replicas_excused{instance="m1",service="db"}', values: 0x11}
      - {series: 'pyswarm_service_replicas_desired{instance="m1",service="slow"}', values: 1x11}
      - {series: 'pyswarm_service_replicas_healthy{instance="m1",service="slow"}', values: 0x11}
      - {series: 'pyswarm_service_replicas_excused{instance="m1",service="slow"}', values: 1x11}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="PyswarmServiceDegraded",service="web"}', value: 1}
          - {labels: '{alertname="PyswarmServiceDown",service="db"}', value: 1}

  - name: an update is paused, and a job has failed
    interval: 1m
    input_series:
      - {series: 'pyswarm_service_update_state{instance="m1",service="web",state="paused"}', values: 1x2}
      - {series: 'pyswarm_service_job_last_success{instance="m1",service="migrate"}', values: 0x2}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="PyswarmUpdatePaused",service="web"}', value: 1}
          - {labels: '{alertname="PyswarmJobFailed",service="migrate"}', value: 1}

  - name: requests fail, and the access log drops lines
    interval: 1m
    input_series:
      - {series: 'pyswarm_service_http_requests_total{instance="w1",service="web",code="200"}', values: 0+90x8}
      - {series: 'pyswarm_service_http_requests_total{instance="w2",service="web",code="502"}', values: 0+10x8}
      - {series: 'pyswarm_proxy_access_log_dropped_total{instance="w1"}', values: 0x5 7x2}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="PyswarmHttpErrors",service="web"}', value: 1}
          - {labels: '{alertname="PyswarmAccessLogDropping",instance="w1"}', value: 1}

  - name: a certificate was not renewed, and a stale manager does not know that another was
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_domains{instance="m1",state="warning"}', values: 1x16}
      - {series: 'pyswarm_domains{instance="m2",state="failed"}', values: 1x16}
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m1",service="web",domain="a.test"}', values: 1000000x16}
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m1",service="web",domain="b.test"}', values: 7000000x16}
      - {series: 'pyswarm_service_certificate_expiry_timestamp_seconds{instance="m2",service="web",domain="b.test"}', values: 1000000x16}
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PyswarmDomainsFailing",state="warning"}', value: 1}
          - {labels: '{alertname="PyswarmCertificateExpiring",service="web",domain="a.test"}', value: 1}

  - name: volumes run out of space, and a standby has no copy
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_volume_used_bytes{instance="w1",volume="db"}', values: 85x6}
      - {series: 'pyswarm_volume_size_bytes{instance="w1",volume="db"}', values: 100x6}
      - {series: 'pyswarm_volume_free_bytes{instance="w2"}', values: 0x6}
      - {series: 'pyswarm_standby_age_seconds{instance="m1",volume="db",node_id="id1"}', values: Inf Inf Inf Inf Inf Inf Inf}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PyswarmVolumeNearlyFull",instance="w1",volume="db"}', value: 1}
          - {labels: '{alertname="PyswarmNoSpaceForVolumes",instance="w2"}', value: 1}
          - {labels: '{alertname="PyswarmStandbyLate",volume="db",node_id="id1"}', value: 1}

  - name: synchronous standbys that stay behind or wait, whatever the changes of their state
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_standby_sync_state{instance="m1",volume="db",node_id="id1",state="degraded"}', values: 1x8 stale}
      - {series: 'pyswarm_standby_sync_state{instance="m1",volume="db",node_id="id1",state="resynchronizing"}', values: _x8 1x12}
      - {series: 'pyswarm_standby_sync_state{instance="m1",volume="mail",node_id="id2",state="standby-outdated"}', values: _x12 1x8}
      - {series: 'pyswarm_standby_sync_state{instance="m1",volume="well",node_id="id1",state="current"}', values: 1x20}
      - {series: 'pyswarm_standby_sync_state{instance="m2",volume="well",node_id="id1",state="blocked"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="PyswarmStandbyNotCurrent",volume="db",node_id="id1"}', value: 1}
          - {labels: '{alertname="PyswarmVolumeWaits",volume="mail",node_id="id2"}', value: 1}

  - name: a host that cannot be lost fires after an hour
    interval: 1m
    input_series:
      - {series: 'pyswarm_node_up{node="h1",node_id="id1"}', values: 1x70}
      - {series: 'pyswarm_node_up{node="h2",node_id="id2"}', values: 1x70}
      - {series: 'pyswarm_node_loss_survivable{node="h1",node_id="id1"}', values: 0x70}
      - {series: 'pyswarm_node_loss_survivable{node="h2",node_id="id2"}', values: 1x50 0x19}
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="PyswarmNodeLossNotSurvivable",node="h1"}', value: 1}

  - name: the only host of a swarm need not be expendable
    interval: 1m
    input_series:
      - {series: 'pyswarm_node_up{node="h1",node_id="id1"}', values: 1x70}
      - {series: 'pyswarm_node_loss_survivable{node="h1",node_id="id1"}', values: 0x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 65m, exp_samples: []}

  - name: backups that are failed or overdue fire if the leader reports them
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'pyswarm_volume_backup_failed{instance="m1",host="w1",volume="db"}', values: 0 0 1x14}
      - {series: 'pyswarm_volume_backup_failed{instance="m2",host="w1",volume="files"}', values: 1x16}
      - {series: 'pyswarm_volume_backup_age_seconds{instance="m1",host="w1",volume="db"}', values: 7300+60x16}
      - {series: 'pyswarm_volume_backup_interval_seconds{instance="m1",host="w1",volume="db"}', values: 3600x16}
    promql_expr_test:
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="PyswarmBackupFailed",host="w1",volume="db"}', value: 1}
          - {labels: '{alertname="PyswarmBackupOverdue",host="w1",volume="db"}', value: 1}

  - name: a drill that has not passed fires, until a later drill passes
    interval: 1m
    input_series:
      - {series: 'pyswarm_drill_passed{instance="m1",project="shop"}', values: 1 0x9}
      - {series: 'pyswarm_drill_passed{instance="m1",project="wiki"}', values: 0x3 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="PyswarmDrillFailed",project="shop"}', value: 1}

  - name: the first and a further failure of an operation fire, and an old one or a rehearsal does not
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_term{instance="m1"}', values: 1x25}
      - {series: 'pyswarm_operations_total{instance="m1",kind="move",result="failed"}', values: _x20 1x5}
      - {series: 'pyswarm_operations_total{instance="m1",kind="backup",result="failed"}', values: 1x20 2x4}
      - {series: 'pyswarm_operations_total{instance="m1",kind="restore",result="failed"}', values: 1x25}
      - {series: 'pyswarm_operations_total{instance="m1",kind="rehearsal",result="failed"}', values: _x20 1x2 2x2}
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="PyswarmOperationFailed",kind="move"}', value: 1}
          - {labels: '{alertname="PyswarmOperationFailed",kind="backup"}', value: 1}

  - name: a blocked tunnel
    interval: 1m
    input_series:
      - {series: 'pyswarm_overlay_peer_unreachable{instance="m1",host="w1"}', values: 1x6}
      - {series: 'pyswarm_overlay_peer_unreachable{instance="m2",host="w1"}', values: 1x6}
      - {series: 'pyswarm_overlay_containers_silent{instance="m1"}', values: 2x6}
      - {series: 'pyswarm_wireguard_peers{instance="m1"}', values: 2x6}
      - {series: 'pyswarm_wireguard_peers_connected{instance="m1"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PyswarmPeerUnreachable",node="w1"}', value: 1}
          - {labels: '{alertname="PyswarmTasksUnreachable",instance="m1"}', value: 1}
          - {labels: '{alertname="PyswarmWireguardPeersMissing",instance="m1"}', value: 1}

  - name: a connection tracking table is nearly full
    interval: 1m
    input_series:
      - {series: 'pyswarm_conntrack_entries{instance="w1"}', values: 800x3}
      - {series: 'pyswarm_conntrack_entries_limit{instance="w1"}', values: 1000x3}
      - {series: 'pyswarm_conntrack_entries{instance="w2"}', values: 800x3}
      - {series: 'pyswarm_conntrack_entries_limit{instance="w2"}', values: 0x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="PyswarmConntrackNearlyFull",instance="w1"}', value: 1}

  - name: hosts cannot keep their networks
    interval: 1m
    input_series:
      - {series: 'pyswarm_etcd_connected{instance="w1"}', values: 0x8}
      - {series: 'pyswarm_wireguard_starts_total{instance="w1"}', values: 1+1x8}
      - {series: 'pyswarm_wireguard_failures_total{instance="w2"}', values: 0+1x8}
      - {series: 'pyswarm_overlay_check_age_seconds{instance="w1"}', values: 0+60x8}
      - {series: 'pyswarm_vip_failing{instance="w2"}', values: 1x8}
      - {series: 'pyswarm_limits_failing{instance="w3"}', values: 1x8}
      - {series: 'pyswarm_overlay_repaired_total{instance="w1",kind="rule"}', values: 0+1x8}
      - {series: 'pyswarm_vip_repairs_total{instance="w2"}', values: 0+1x8}
      - {series: 'pyswarm_limits_repairs_total{instance="w3"}', values: 0+1x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="PyswarmEtcdUnavailable",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmWireguardFailing",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmWireguardFailing",instance="w2"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkRepairFailing",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkRepairFailing",instance="w2"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkRepairFailing",instance="w3"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkChangedFromOutside",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkChangedFromOutside",instance="w2"}', value: 1}
          - {labels: '{alertname="PyswarmNetworkChangedFromOutside",instance="w3"}', value: 1}

  - name: DNS is down or overloaded
    interval: 1m
    input_series:
      - {series: 'pyswarm_dns_up{instance="w1"}', values: 0x8}
      - {series: 'pyswarm_dns_refused_total{instance="w2"}', values: 0+50x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="PyswarmDnsDown",instance="w1"}', value: 1}
          - {labels: '{alertname="PyswarmDnsRefusing",instance="w2"}', value: 1}

  - name: Prometheus reaches neither the leader nor a task
    interval: 1m
    input_series:
      - {series: 'up{job="pyswarm",instance="m1"}', values: 0x6}
      - {series: 'up{job="tasks",service="web",node="w1"}', values: 0x6}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x6}
      - {series: 'pyswarm_agent_session_connected{instance="m2"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="PyswarmMetricsUnreachable",job="pyswarm",instance="m1",node="m1"}', value: 1}
          - {labels: '{alertname="PyswarmServiceMetricsMissing"}', value: 1}
          - {labels: '{alertname="PyswarmTaskMetricsUnreachable",service="web",node="w1"}', value: 1}

  - name: a healthy swarm fires nothing
    interval: 1m
    input_series:
      - {series: 'pyswarm_raft_is_leader{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_raft_is_leader{instance="m2"}', values: 0x30}
      - {series: 'up{job="pyswarm",instance="m1"}', values: 1x30}
      - {series: 'up{job="tasks",service="web"}', values: 0 1x29}
      - {series: 'pyswarm_raft_members{instance="m1"}', values: 2x30}
      - {series: 'pyswarm_raft_members{instance="m2"}', values: 2x30}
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
      - {series: 'pyswarm_etcd_connected{instance="m1"}', values: 1x10 0 1x18}
      - {series: 'pyswarm_overlay_check_age_seconds{instance="m1"}', values: 10x30}
      - {series: 'pyswarm_overlay_repaired_total{instance="m1",kind="rule"}', values: 1x10 40x19}
      - {series: 'pyswarm_wireguard_starts_total{instance="m1"}', values: 0 1x29}
      - {series: 'pyswarm_dns_up{instance="m1"}', values: 1x30}
      - {series: 'pyswarm_dns_refused_total{instance="m1"}', values: 0x10 500x19}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing",alertname!="Watchdog"}[30m])', eval_time: 30m, exp_samples: []}
