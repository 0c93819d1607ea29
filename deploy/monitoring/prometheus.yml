global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

alerting:
  alertmanagers:
    - static_configs: [{targets: ["alertmanager:9093"]}]

scrape_configs:
  # The metrics port of every node. The rules rely on this job's name.
  - job_name: pyswarm
    authorization: {credentials_file: /run/secrets/metrics_token}
    dockerswarm_sd_configs:
      - {host: "http://socket-proxy:2375", role: nodes, port: 9323, refresh_interval: 30s}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}
      # Hosts may share a name.
      - {source_labels: [__meta_dockerswarm_node_address], target_label: address}

  # The tasks of services that are on the network `metrics` and have the label prometheus.io/port.
  - job_name: tasks
    dockerswarm_sd_configs:
      - {host: "http://socket-proxy:2375", role: tasks, refresh_interval: 30s}
    relabel_configs:
      - source_labels:
          - __meta_dockerswarm_network_name
          - __meta_dockerswarm_task_desired_state
          - __meta_dockerswarm_task_state
          - __meta_dockerswarm_service_label_prometheus_io_port
        regex: 'metrics;running;running;\d+'
        action: keep
      - source_labels: [__address__, __meta_dockerswarm_service_label_prometheus_io_port]
        regex: '(.+):\d+;(\d+)'
        target_label: __address__
        replacement: $1:$2
      - source_labels: [__meta_dockerswarm_service_label_prometheus_io_path]
        regex: (/.*)
        target_label: __metrics_path__
      - {source_labels: [__meta_dockerswarm_service_name], target_label: service}
      - {source_labels: [__meta_dockerswarm_service_label_com_docker_stack_namespace], target_label: stack}
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: node}
    # A task must not raise or mute the swarm's alerts.
    metric_relabel_configs:
      - {source_labels: [__name__], regex: pyswarm_.*, action: drop}
