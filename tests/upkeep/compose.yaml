# Each service has an image of its own, so that no container protects another service's image from a prune.
name: upkeep
services:
  # Answers with the name of its host. Like most servers, it takes a moment to stop.
  web:
    build: {context: ., args: {SERVICE: web}}
    command: sh -c 'echo $$HOST > /www/index.html; trap "sleep 3; exit" TERM; httpd -f -h /www & wait'
    environment: {HOST: "{{.Node.Hostname}}"}
    restart: always
    ports: ["8080:80"]
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  # Crashes again and again once /data/crash exists. It is the only user of its network and its volumes.
  crasher:
    build: {context: ., args: {SERVICE: crasher}}
    command: sh -c 'echo >> /data/starts; until sleep 1; test -e /data/crash; do :; done; exit 1'
    init: true
    restart: always
    networks: [lonely]
    volumes: ["data:/data"]
    deploy: {mode: global}
  report:
    build: {context: ., args: {SERVICE: report}}
    command: wget -qO- http://web/
    restart: "no"
    labels: {pyswarm.schedule: "0 3 29 2 *"}
networks:
  lonely:
volumes:
  data:
