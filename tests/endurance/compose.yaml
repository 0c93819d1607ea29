name: books
x-server: &server
  image: busybox:latest
  init: true
  restart: always
  # Runs $SCRIPT for each request.
  command:
    - sh
    - -c
    - |
      mkdir -p /site/cgi-bin
      printf '#!/bin/sh\necho\n%s\n' "$$SCRIPT" > /site/cgi-bin/index.cgi
      chmod +x /site/cgi-bin/index.cgi
      exec httpd -f -h /site
services:
  # Passes each request on, so that one request needs the routing mesh, a name and a virtual IP.
  web:
    <<: *server
    environment:
      SCRIPT: timeout 3 wget -qO- http://ledger/
      RELEASE: ${RELEASE:-0}
    ports: ["8080:80"]
    secrets: [key]
    deploy: {replicas: 3, update_config: {order: start-first, monitor: 1s}}
  # Stores a new ID in both volumes for each request, and then answers with the ID.
  ledger:
    <<: *server
    environment:
      SCRIPT: >-
        read id < /proc/sys/kernel/random/uuid && echo $$id >> /plain/ids && echo $$id >> /sized/ids
        && sync /plain/ids /sized/ids && echo stored $$id
    volumes: ["plain:/plain", "sized:/sized"]
volumes:
  plain:
  sized:
    driver_opts: {size: 256M}
secrets:
  key: {file: ./compose.yaml}
