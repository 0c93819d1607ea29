# Alert rules for a Prometheus that scrapes the metrics port of every node.
#
# Only the leader reports on services and nodes. Aggregating keeps an alert the same one when the leader changes.
# Every manager reports on backups, standbys and domains, but one that is cut off is stale, so only the leader counts.
groups:
  - name: pyswarm
    rules:
      - alert: PyswarmNoLeader
        expr: max(pyswarm_raft_is_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The swarm has no leader. Tasks keep running, but none is replaced.
          remedy: Bring back the managers that are missing in `pyswarm node ls --stale`.

      - alert: PyswarmManagerDiskFull
        expr: pyswarm_raft_storage_full == 1
        labels: {severity: critical}
        annotations:
          summary: The manager {{ $labels.instance }} has no space for its log.
          remedy: Free some space for /var/lib/pyswarm there. The manager resumes by itself.

      - alert: PyswarmNodeDown
        expr: max by (node, node_id) (pyswarm_node_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node {{ $labels.node }} is down.
          remedy: >-
            Start the host, and run `pyswarm doctor` on it. If it is gone for good, run
            `pyswarm node rm {{ $labels.node_id }}`.

      - alert: PyswarmNodeDisconnected
        expr: pyswarm_agent_session_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} runs, but has no connection to the leader.
          remedy: Run `pyswarm doctor` on it, which checks its certificate, its clock and the managers' ports.

      - alert: PyswarmEngineDown
        expr: pyswarm_agent_engine_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Docker Engine on {{ $labels.instance }} does not answer.
          remedy: Read `journalctl -u docker` there, and start the engine.

      - alert: PyswarmNodeDiskNearlyFull
        expr: max by (node) (pyswarm_node_disk_used_bytes / pyswarm_node_disk_size_bytes) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.node }} is {{ $value | humanizePercentage }} full.
          remedy: See what takes the space with `docker system df` there. `pyswarm image prune` removes unused images.

      - alert: PyswarmServiceMetricsMissing
        expr: max(pyswarm_raft_is_leader) == 1 unless count(pyswarm_node_up)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The leader serves no metrics of services and nodes, so their alerts cannot fire.
          remedy: On the managers, require a token for the metrics port, or set service-metrics = "on".

      # Counts the scrapes that saw new restarts, so that many replicas which fail once together are no loop.
      - alert: PyswarmServiceCrashLooping
        expr: sum by (service, stack) (changes(pyswarm_service_restarts_total[10m]) - resets(pyswarm_service_restarts_total[10m])) >= 4
        labels: {severity: critical}
        annotations:
          summary: Tasks of {{ $labels.service }} keep failing.
          remedy: Read `pyswarm service why {{ $labels.service }}` and `pyswarm service logs {{ $labels.service }}`.

      - alert: PyswarmServiceDown
        expr: max by (service, stack) (pyswarm_service_replicas_healthy == 0 and pyswarm_service_replicas_desired > 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The service {{ $labels.service }} has no healthy task.
          remedy: "`pyswarm service why {{ $labels.service }}` says why its tasks wait or fail."

      - alert: PyswarmServiceDegraded
        expr: max by (service, stack) (pyswarm_service_replicas_desired - pyswarm_service_replicas_healthy) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The service {{ $labels.service }} lacks {{ $value }} of its replicas.
          remedy: "`pyswarm service why {{ $labels.service }}` says why its tasks wait or fail."

      - alert: PyswarmUpdatePaused
        expr: max by (service, stack) (pyswarm_service_update_state{state=~"paused|rollback_paused"})
        labels: {severity: warning}
        annotations:
          summary: An update or rollback of {{ $labels.service }} has failed, and is paused.
          remedy: >-
            Read `pyswarm service why {{ $labels.service }}`. Deploy a fix, or undo an update with
            `pyswarm service rollback {{ $labels.service }}`.

      - alert: PyswarmJobFailed
        expr: max by (service, stack) (pyswarm_service_job_last_success) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.service }} has failed.
          remedy: >-
            Read `pyswarm service logs {{ $labels.service }}`, and run it again with
            `pyswarm service update --force {{ $labels.service }}`.

      - alert: PyswarmHttpErrors
        expr: |-
          sum by (service) (rate(pyswarm_service_http_requests_total{code=~"5.."}[5m]))
            / sum by (service) (rate(pyswarm_service_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.service }} get a server error."
          remedy: Read `pyswarm service why {{ $labels.service }}` and `pyswarm service logs {{ $labels.service }}`.

      - alert: PyswarmDomainsFailing
        expr: max by (state) (pyswarm_domains{state=~"warning|failed|unavailable"} and on (instance) pyswarm_raft_is_leader == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Domains in the state {{ $labels.state }}: {{ $value }}."
          remedy: "`pyswarm domain ls` names them, with the reason."

      - alert: PyswarmVolumeNearlyFull
        expr: pyswarm_volume_used_bytes / pyswarm_volume_size_bytes > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The volume {{ $labels.volume }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full.
          remedy: Grow it with `pyswarm volume update --size SIZE HOST/{{ $labels.volume }}`.

      - alert: PyswarmBackupFailed
        expr: max by (host, volume) (pyswarm_volume_backup_failed and on (instance) pyswarm_raft_is_leader == 1) == 1
        labels: {severity: warning}
        annotations:
          summary: The latest backup of {{ $labels.volume }} on {{ $labels.host }} has failed.
          remedy: >-
            `pyswarm operation ls` has the reason. Fix that, and run
            `pyswarm volume backup {{ $labels.host }}/{{ $labels.volume }}`.

      - alert: PyswarmBackupOverdue
        expr: |-
          max by (host, volume) (
            pyswarm_volume_backup_age_seconds > 2 * pyswarm_volume_backup_interval_seconds
              and on (instance) pyswarm_raft_is_leader == 1
          )
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: The volume {{ $labels.volume }} on {{ $labels.host }} has had no backup for {{ $value | humanizeDuration }}.
          remedy: >-
            Check that its host is up, and read `pyswarm operation ls`. Then run
            `pyswarm volume backup {{ $labels.host }}/{{ $labels.volume }}`.

      - alert: PyswarmStandbyLate
        expr: max by (volume, node_id) (pyswarm_standby_age_seconds and on (instance) pyswarm_raft_is_leader == 1) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A failover of {{ $labels.volume }} would lose more than a minute of writes.
          remedy: "`pyswarm volume ls` prints the cause."
