# A container that takes 23 s to stop, and then leaves a file in its volume.
services:
  slow:
    image: busybox
    command: [sh, -c, "trap 'sleep 23; touch /data/stopped; exit 0' TERM; sleep 9999 & wait"]
    stop_grace_period: 2m
    restart: always
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname==h1]}}
volumes:
  data: {}
