# A web server that counts its visitors, and the cache-like backend that keeps the count. Both are made of busybox:
#   pyswarm compose up

services:
  web:
    image: busybox:latest
    command: httpd -f -vv -p 80 -h /www
    ports:
      - "8081:80"
    networks:
      - inside
    configs:
      - source: page
        target: /www/cgi-bin/hits
        mode: 0555
    secrets:
      - token
    deploy:
      replicas: 3
      update_config:
        parallelism: 1
        order: start-first
      resources:
        limits:
          memory: 64M

  counter:
    image: busybox:latest
    command: nc -ll -p 6379 -e /counter.sh
    networks:
      inside:
        aliases:
          - cache
    configs:
      - source: counter
        target: /counter.sh
        mode: 0555
    deploy:
      replicas: 1

networks:
  inside:
    driver: overlay

configs:
  page:
    file: ./hits.cgi
  counter:
    file: ./counter.sh

secrets:
  token:
    file: ./token.txt
