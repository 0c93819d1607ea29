apiVersion: 1
providers:
  - name: pyswarm
    folder: pyswarm
    type: file
    options: {path: /etc/grafana/dashboards}
