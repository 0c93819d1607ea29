# Alert rules for a Prometheus that scrapes the metrics port of every node as in prometheus.yml: the job is called
# `pyswarm`, and `instance` is the node's hostname.
#
# Only the leader reports on services and nodes. Aggregating keeps an alert the same one when the leader changes, and
# `keep_firing_for` (Prometheus 2.42) bridges the scrapes during the election, which have no such series.
# Every manager reports on backups, standbys and domains, but one that is cut off is stale, so only the leader counts.
#
# As in `pyswarm status`, a worker that is down on purpose is no error, nor is a replica with an excuse, such as a slow
# start. A host that has joined again has the name of its old node, so the rules that go by name take the `min`.
groups:
  - name: pyswarm-managers
    rules:
      # Asks the agents, because a manager that is locked or does not run reports nothing.
      - alert: PyswarmNoLeader
        expr: max(pyswarm_agent_session_connected) == 0 unless max(pyswarm_raft_is_leader) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The swarm has no leader. Tasks keep running, but none is replaced.
          remedy: Run `pyswarm status` on a manager, and start or unlock the managers that are missing.

      - alert: PyswarmManagerMissing
        expr: max(pyswarm_raft_members and pyswarm_raft_is_leader == 1) - count(pyswarm_raft_members) > 0
        for: 5m
        keep_firing_for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Managers that do not report: {{ $value }}. The swarm is closer to losing its quorum."
          remedy: Find them with `pyswarm node ls`, and run `pyswarm doctor` on each.

      - alert: PyswarmManagerDiskFull
        expr: pyswarm_raft_storage_full == 1
        labels: {severity: critical}
        annotations:
          summary: The manager {{ $labels.instance }} has no space for its log.
          remedy: Free some space for /var/lib/pyswarm there. The manager resumes by itself.

  - name: pyswarm-nodes
    rules:
      - alert: PyswarmNodeDown
        expr: max by (node, node_id) (pyswarm_node_up unless pyswarm_node_down_on_purpose == 1) == 0
        for: 1m
        keep_firing_for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node {{ $labels.node }} is down.
          remedy: >-
            Start the host, and run `pyswarm doctor` on it. If it is gone for good, run the command that
            `pyswarm status` prints. Before planned maintenance, drain the node.

      - alert: PyswarmNodeDisconnected
        expr: pyswarm_agent_session_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} runs, but has no connection to the leader.
          remedy: Run `pyswarm doctor` on it, which checks its certificate, its clock and the managers' ports.

      # The metric appears only after a minute of failures, or after three crashes. Its label `error` has the last error.
      # On a host without a token, `part` and `error` have hashes.
      - alert: PyswarmPartFailing
        expr: pyswarm_failure{kind="part"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The part {{ $labels.part }} of the {{ $labels.process }} on {{ $labels.instance }} keeps failing: {{ $labels.error }}"
          remedy: "`pyswarm status` says what it affects, and `pyswarm support` collects the tracebacks."

      - alert: PyswarmProcessCrashing
        expr: pyswarm_failure{kind="crashes"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.process }} on {{ $labels.instance }} keeps crashing: {{ $labels.error }}"
          remedy: Read `journalctl -u pyswarmd` there. `pyswarm support` collects the tracebacks.

      - alert: PyswarmManagerStopped
        expr: pyswarm_failure{kind="stopped"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The manager on {{ $labels.instance }} has stopped: {{ $labels.error }}"
          remedy: Fix the error, and restart pyswarmd there.

      - alert: PyswarmEngineDown
        expr: pyswarm_agent_engine_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Docker Engine on {{ $labels.instance }} does not answer.
          remedy: Read `journalctl -u docker` there, and start the engine.

      # Waits longer than a new volume does for its first backup. A swarm of one host is not meant to survive it.
      - alert: PyswarmNodeLossNotSurvivable
        expr: min by (node) (pyswarm_node_loss_survivable) == 0 and on () count(pyswarm_node_up) > 1
        for: 1h
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: If {{ $labels.node }} were lost, a service, a domain or the managers' quorum would not continue.
          remedy: "`pyswarm node failover --dry-run {{ $labels.node }}` says which, and what to change."

      - alert: PyswarmNodeDiskNearlyFull
        expr: max by (node) (pyswarm_node_disk_used_bytes / pyswarm_node_disk_size_bytes) > 0.9
        for: 5m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.node }} is {{ $value | humanizePercentage }} full.
          remedy: See what takes the space with `docker system df` there. `pyswarm image prune` removes unused images.

      # A node renews its certificate while at least a fifth of the lifetime is left.
      - alert: PyswarmNodeCertificateExpiring
        expr: |-
          pyswarm_certificate_expiry_timestamp_seconds{certificate="node"} - time() < 7 * 86400
          unless pyswarm_certificate_expiry_timestamp_seconds - time() > pyswarm_certificate_lifetime_seconds / 6
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate of the node {{ $labels.instance }} was not renewed, and expires in {{ $value | humanizeDuration }}.
          remedy: "`journalctl -u pyswarmd` there says why. Check the host's clock and disk, and an external CA."

      - alert: PyswarmRootCertificateExpiring
        expr: min(pyswarm_certificate_expiry_timestamp_seconds{certificate="root"}) - time() < 90 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The root certificate of the swarm's CA expires within 90 days.
          remedy: Replace it with `pyswarm swarm ca --rotate`. After it has expired, nodes cannot connect.

  - name: pyswarm-services
    rules:
      # Counts the scrapes that saw new restarts, so that many replicas which fail once together are no loop.
      - alert: PyswarmServiceCrashLooping
        expr: sum by (service, stack) (changes(pyswarm_service_restarts_total[10m]) - resets(pyswarm_service_restarts_total[10m])) >= 4
        labels: {severity: critical}
        annotations:
          summary: Tasks of {{ $labels.service }} keep failing.
          remedy: Read `pyswarm service why {{ $labels.service }}` and `pyswarm service logs {{ $labels.service }}`.

      - alert: PyswarmServiceDown
        expr: |-
          max by (service, stack) (
            pyswarm_service_replicas_healthy == 0 and pyswarm_service_replicas_desired > 0
            unless pyswarm_service_replicas_excused >= pyswarm_service_replicas_desired
          )
        for: 2m
        keep_firing_for: 1m
        labels: {severity: critical}
        annotations:
          summary: The service {{ $labels.service }} has no healthy task.
          remedy: "`pyswarm service why {{ $labels.service }}` says why its tasks wait or fail."

      - alert: PyswarmServiceDegraded
        expr: |-
          max by (service, stack) (
            pyswarm_service_replicas_desired - pyswarm_service_replicas_healthy
            unless pyswarm_service_replicas_excused >= pyswarm_service_replicas_desired - pyswarm_service_replicas_healthy
          ) > 0
        for: 10m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The service {{ $labels.service }} lacks {{ $value }} of its replicas.
          remedy: "`pyswarm service why {{ $labels.service }}` says why its tasks wait or fail."

      - alert: PyswarmUpdatePaused
        expr: max by (service, stack) (pyswarm_service_update_state{state=~"paused|rollback_paused"})
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: An update or rollback of {{ $labels.service }} has failed, and is paused.
          remedy: >-
            Read `pyswarm service why {{ $labels.service }}`. Deploy a fix, or undo an update with
            `pyswarm service rollback {{ $labels.service }}`.

      - alert: PyswarmJobFailed
        expr: max by (service, stack) (pyswarm_service_job_last_success) == 0
        for: 1m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.service }} has failed.
          remedy: >-
            Read `pyswarm service logs {{ $labels.service }}`, and run it again with
            `pyswarm service update --force {{ $labels.service }}`.

  - name: pyswarm-https
    rules:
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
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Domains in the state {{ $labels.state }}: {{ $value }}."
          remedy: "`pyswarm domain ls` names them, with the reason."

      # The swarm renews a certificate when a third of the lifetime is left.
      - alert: PyswarmCertificateExpiring
        expr: |-
          max by (service, domain) (
            pyswarm_service_certificate_expiry_timestamp_seconds and on (instance) pyswarm_raft_is_leader == 1
            unless pyswarm_service_certificate_expiry_timestamp_seconds - time() > pyswarm_service_certificate_lifetime_seconds / 4
          ) - time() < 14 * 86400
        for: 15m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The certificate of {{ $labels.domain }} expires within 14 days, or has expired.
          remedy: >-
            `pyswarm domain ls` says why it was not renewed. Fix that, and run
            `pyswarm domain renew {{ $labels.domain }}`. If the certificate is your own, update its secret.

      - alert: PyswarmAccessLogDropping
        expr: increase(pyswarm_proxy_access_log_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The proxy on {{ $labels.instance }} drops lines of its access log.
          remedy: The disk of /var/lib/pyswarm is full or too slow. Free some space, or turn the access log off.

  - name: pyswarm-volumes
    rules:
      - alert: PyswarmVolumeNearlyFull
        expr: pyswarm_volume_used_bytes / pyswarm_volume_size_bytes > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The volume {{ $labels.volume }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full.
          remedy: Grow it with the command that `pyswarm status` prints.

      - alert: PyswarmNoSpaceForVolumes
        expr: pyswarm_volume_free_bytes == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} has no space for new volumes or backups.
          remedy: Look for what you can remove in `pyswarm volume ls` and `pyswarm backup ls`, or enlarge its disk.

      - alert: PyswarmBackupFailed
        expr: max by (host, volume) (pyswarm_volume_backup_failed and on (instance) pyswarm_raft_is_leader == 1) == 1
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The latest backup of {{ $labels.volume }} on {{ $labels.host }} has failed.
          remedy: >-
            `pyswarm operation ls` has the reason. Fix that, and run the command that `pyswarm status` prints.

      - alert: PyswarmBackupOverdue
        expr: |-
          max by (host, volume) (
            pyswarm_volume_backup_age_seconds > 2 * pyswarm_volume_backup_interval_seconds
              and on (instance) pyswarm_raft_is_leader == 1
          )
        for: 15m
        keep_firing_for: 1m
        labels: {severity: critical}
        annotations:
          summary: The volume {{ $labels.volume }} on {{ $labels.host }} has had no backup for {{ $value | humanizeDuration }}.
          remedy: >-
            Check that its host is up, and read `pyswarm operation ls`. Then run the command that
            `pyswarm status` prints.

      - alert: PyswarmDrillFailed
        expr: max by (project) (pyswarm_drill_passed) == 0
        for: 1m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The last drill of the backups of {{ $labels.project }} has failed or could not run.
          remedy: "`pyswarm compose -p {{ $labels.project }} drill` repeats the drill, and prints the cause."

      - alert: PyswarmStandbyLate
        expr: max by (volume, node_id) (pyswarm_standby_age_seconds and on (instance) pyswarm_raft_is_leader == 1) > 60
        for: 5m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: A failover of {{ $labels.volume }} would lose more than a minute of writes.
          remedy: "`pyswarm volume ls` prints the cause."

      - alert: PyswarmStandbyNotCurrent
        expr: |-
          max by (volume, node_id) (
            pyswarm_standby_sync_state{state=~"pending|resynchronizing|no-host|degraded|standby-error"}
              and on (instance) pyswarm_raft_is_leader == 1
          )
        for: 15m
        keep_firing_for: 1m
        labels: {severity: warning}
        annotations:
          summary: The volume {{ $labels.volume }} has no current synchronous standby, so it cannot fail over.
          remedy: "`pyswarm status` prints the cause, or the progress of a resynchronization."

      - alert: PyswarmVolumeWaits
        expr: |-
          max by (volume, node_id) (
            pyswarm_standby_sync_state{state!~"current|pending|resynchronizing|no-host|degraded|standby-error"}
              and on (instance) pyswarm_raft_is_leader == 1
          )
        for: 2m
        keep_firing_for: 1m
        labels: {severity: critical}
        annotations:
          summary: The volume {{ $labels.volume }} has lost its host or disk, and has not failed over.
          remedy: "`pyswarm status` says which host it waits for, and how to continue without that."

      # The series begins with the first failure, which increase() cannot see. A failed rehearsal is a verdict on
      # newer images, and no fault of the swarm.
      - alert: PyswarmOperationFailed
        expr: |-
          max by (kind) (
            increase(pyswarm_operations_total{result="failed",kind!="rehearsal"}[15m]) > 0
              or (pyswarm_operations_total{result="failed",kind!="rehearsal"} unless pyswarm_operations_total offset 15m)
                and on (instance) pyswarm_raft_term offset 15m
          )
        labels: {severity: warning}
        annotations:
          summary: An operation of the kind {{ $labels.kind }} has failed.
          remedy: "`pyswarm operation ls` has the volume and the reason."

  - name: pyswarm-networks
    rules:
      - alert: PyswarmEtcdUnavailable
        expr: pyswarm_etcd_connected == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: etcd has no quorum or is unreachable from {{ $labels.instance }}, whose networks are not updated.
          remedy: Run `pyswarm doctor` on that host and on the managers.

      # One alert for the host that does not answer, however many have probed it.
      - alert: PyswarmPeerUnreachable
        expr: |-
          count by (node) (label_replace(pyswarm_overlay_peer_unreachable, "node", "$1", "host", "(.*)"))
            unless on (node) min by (node) (pyswarm_node_down_on_purpose) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Hosts that cannot reach {{ $labels.node }} through the tunnel: {{ $value }}."
          remedy: "`pyswarm network check` shows the pairs, and `pyswarm status` the cause. Mostly 4789/udp or 4790/udp is closed."

      - alert: PyswarmConntrackNearlyFull
        expr: pyswarm_conntrack_entries / (pyswarm_conntrack_entries_limit > 0) >= 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The connection tracking table of {{ $labels.instance }} is nearly full; then new connections are dropped.
          remedy: Raise net.netfilter.nf_conntrack_max there. `pyswarm status` suggests a value.

      - alert: PyswarmTasksUnreachable
        expr: pyswarm_overlay_containers_silent > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tasks on other hosts that do not answer {{ $labels.instance }}: {{ $value }}."
          remedy: "`pyswarm network check` and the daemon's log name them."

      - alert: PyswarmWireguardPeersMissing
        expr: pyswarm_wireguard_peers - pyswarm_wireguard_peers_connected > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Hosts without a WireGuard handshake with {{ $labels.instance }}: {{ $value }}."
          remedy: They are down, or 4790/udp is blocked. `pyswarm network check` names them.

      - alert: PyswarmWireguardFailing
        expr: increase(pyswarm_wireguard_starts_total[10m]) > 3 or increase(pyswarm_wireguard_failures_total[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: On {{ $labels.instance }}, wireguard-go keeps ending or the tunnel cannot be set up.
          remedy: Read `journalctl -u pyswarmd` there.

      - alert: PyswarmNetworkRepairFailing
        expr: pyswarm_overlay_check_age_seconds > 60 or pyswarm_vip_failing > 0 or pyswarm_limits_failing > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} cannot apply its networks, virtual IPs or bandwidth limits.
          remedy: "`pyswarm network check` and `journalctl -u pyswarmd` on that host give the reason."

      # A single repair, as after a reload of the firewall, needs nobody.
      - alert: PyswarmNetworkChangedFromOutside
        expr: |-
          sum by (instance) (changes(pyswarm_overlay_repaired_total[1h])) > 5
            or sum by (instance) (changes(pyswarm_vip_repairs_total[1h])) > 5
            or sum by (instance) (changes(pyswarm_limits_repairs_total[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: Another program on {{ $labels.instance }} keeps changing pyswarm's rules or devices.
          remedy: "`pyswarm network check` says what was repaired. Often a firewall flushes all rules."

      - alert: PyswarmDnsDown
        expr: pyswarm_dns_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Containers on {{ $labels.instance }} cannot resolve the names of services.
          remedy: Run `pyswarm doctor` there.

      - alert: PyswarmDnsRefusing
        expr: rate(pyswarm_dns_refused_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: DNS on {{ $labels.instance }} refuses queries, because too many are pending.
          remedy: Check that the host's DNS servers answer, and look for a container that floods them.

  - name: pyswarm-monitoring
    rules:
      - alert: Watchdog
        expr: vector(1)
        labels: {severity: none}
        annotations:
          summary: This alert always fires, to show that alerting works.
          remedy: Send it to an outside service that raises an alarm when it stops. See alertmanager.yml.

      - alert: PyswarmNoNodesDiscovered
        expr: absent(up{job="pyswarm"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no nodes, so no other alert can fire.
          remedy: Read its error in `pyswarm service logs monitoring_prometheus`.

      - alert: PyswarmMetricsUnreachable
        expr: |-
          label_replace(up{job="pyswarm"} == 0, "node", "$1", "instance", "(.*)")
            unless on (node) min by (node) (pyswarm_node_down_on_purpose) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot read the metrics of {{ $labels.node }}.
          remedy: >-
            Prometheus's page Targets has the error. Open 9323/tcp to Prometheus's host, and give all hosts the same
            metrics token.

      - alert: PyswarmServiceMetricsMissing
        expr: max(pyswarm_agent_session_connected) == 1 unless count(pyswarm_node_up)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus gets no metrics of services and nodes from the leader, so their alerts cannot fire.
          remedy: >-
            Check that Prometheus reaches the leader. On the managers, set metrics-token-file or service-metrics = "on" in
            /etc/pyswarm/pyswarmd.toml, and restart pyswarmd.

      - alert: PyswarmTaskMetricsUnreachable
        expr: max by (service, stack, node) (up{job="tasks"} == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot read the metrics of {{ $labels.service }} on {{ $labels.node }}.
          remedy: Prometheus's page Targets has the error. Check the labels prometheus.io/port and prometheus.io/path.
