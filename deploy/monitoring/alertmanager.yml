route:
  receiver: default
  group_by: [alertname]
  routes:
    - {matchers: [alertname = Watchdog], receiver: watchdog, group_interval: 1m, repeat_interval: 1m}

# Nobody is notified until a receiver has a destination.
receivers:
  - name: default
    # webhook_configs: [{url: "https://chat.example.org/hooks/..."}]
  # For an outside service that raises an alarm when these notifications stop.
  - name: watchdog
    # webhook_configs: [{url: "https://heartbeat.example.org/..."}]

# A cause mutes its consequences.
inhibit_rules:
  - source_matchers: [alertname = PyswarmNodeDown]
    target_matchers: ['alertname =~ "PyswarmMetricsUnreachable|PyswarmTaskMetricsUnreachable|PyswarmPeerUnreachable"']
    equal: [node]
  - source_matchers: [alertname = PyswarmNoLeader]
    target_matchers: ['alertname =~ "PyswarmNodeDisconnected|PyswarmEtcdUnavailable"']
  - source_matchers: ['alertname =~ "PyswarmServiceCrashLooping|PyswarmServiceDown"']
    target_matchers: [alertname = PyswarmServiceDegraded]
    equal: [service]
  - source_matchers: [alertname = PyswarmBackupFailed]
    target_matchers: [alertname = PyswarmOperationFailed, kind = backup]
