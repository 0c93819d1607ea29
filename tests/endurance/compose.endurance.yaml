# What the endurance tests add to compose.yaml. Each service that is built has an image of its own, so that no
# container protects another service's image from a prune.
services:
  web:
    build: {context: ., args: {CONTENT: "${RELEASE:-0}"}}
    image: books-web
    depends_on:
      migrate: {condition: service_completed_successfully}
    healthcheck: {test: "wget -qO- http://127.0.0.1/content", interval: 3s, timeout: 1m}
    deploy:
      labels: {pyswarm.domain: books.example.org, pyswarm.domain.port: "80"}
  # This path makes the service a known database, for which deployments and managers have rules of their own.
  ledger:
    volumes: ["sized:/var/lib/postgresql/data"]
  migrate:
    image: books-web
    command: [cat, /site/content]
    deploy: {mode: replicated-job, restart_policy: {condition: on-failure}}
  # Answers with the name of its host. Like most servers, it takes a moment to stop.
  page:
    build: {context: ., args: {CONTENT: page}}
    command: sh -c 'echo $$HOST > /www/index.html; trap "sleep 3; exit" TERM; httpd -f -h /www & wait'
    environment: {HOST: "{{.Node.Hostname}}"}
    restart: always
    ports: ["8083:80"]
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  # Crashes again and again while /data/crash exists. It is the only user of its network and its volumes.
  crasher:
    build: {context: ., args: {CONTENT: crasher}}
    command: sh -c 'echo >> /data/starts; until sleep 1; test -e /data/crash; do :; done; exit 1'
    init: true
    restart: always
    networks: [lonely]
    volumes: ["data:/data"]
    deploy: {mode: global}
  report:
    build: {context: ., args: {CONTENT: report}}
    command: wget -qO- http://page/
    restart: "no"
    labels: {pyswarm.schedule: "* * * * *"}
networks:
  lonely:
volumes:
  data:
  sized:
    labels: {pyswarm.standby: "1", pyswarm.backup-every: 1m, pyswarm.backup-keep: "3"}
