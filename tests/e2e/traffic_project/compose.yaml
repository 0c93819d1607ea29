# The containers in which support/before_after/traffic_checks.py sends and answers. Docker Compose ignores the
# placement, and runs all of them on h1.
name: traffic

x-on-h1: &on-h1
  image: busybox
  init: true
  command: sleep 9999
  restart: always
  deploy: {placement: {constraints: [node.hostname==h1]}}
x-on-h2: &on-h2
  <<: *on-h1
  deploy: &h2 {placement: {constraints: [node.hostname==h2]}}
# Is healthy only once it has reached its peer, as a member of etcd is.
x-member: &member
  command: >-
    sh -c "httpd -h /bin; until timeout 2 wget -q --spider http://$$PEER/busybox; do sleep 0.5; done;
    touch /joined; exec sleep 9999"
  healthcheck: {test: [CMD, test, -e, /joined], interval: 1s, start_period: 5m}

services:
  client: {<<: *on-h1, dns: "${PREFIX}.53"}
  # No container has the address of the first name server.
  near: {<<: *on-h1, dns: ["${PREFIX}.54", "${PREFIX}.53"], cap_add: [NET_ADMIN]}
  far: {<<: *on-h2, dns: 127.0.0.1}
  direct: {<<: *on-h2, deploy: {<<: *h2, endpoint_mode: dnsrr}}
  fixed: {<<: *on-h2, networks: {default: {ipv4_address: "${PREFIX}.53"}}}
  vpn: {<<: *on-h2, dns: 192.0.2.2, cap_add: [NET_ADMIN], sysctls: [net.ipv4.ip_forward=1]}
  closed: {<<: *on-h1, dns: "${HOST_ADDRESS}", networks: [closed]}
  one: {<<: [*member, *on-h1], environment: [PEER=two]}
  two: {<<: [*member, *on-h2], environment: [PEER=one]}

networks:
  default:
    ipam: {config: [{subnet: "${PREFIX}.0/24", ip_range: "${PREFIX}.128/25"}]}
  closed: {internal: true}
