# Every applied key, in few services. support/before_after/key_probes.py says what each key has to show.
name: keys
include:
  - included/short.yaml
  - path: included/long.yaml
    project_directory: files
    env_file: files/included.vars

x-wait: &wait trap 'exit 0' TERM; sleep 9999 & wait
x-idle: &idle
  image: busybox
  command: [sh, -c, *wait]
# Runs until the test creates /tmp/fail or /tmp/succeed.
x-ending: &ending
  image: busybox
  command: >-
    sh -c "trap 'exit 0' TERM; cd /tmp;
    while :; do [ -e fail ] && rm fail && exit 1; [ -e succeed ] && rm succeed && exit 0; sleep 0.5; done"

services:
  # Lists, texts and short forms.
  short:
    extends: {file: files/base.yaml, service: base}
    init: true
    entrypoint: sh -c
    command: "'exec sleep 9999' 'two words' $$HOME"
    user: "1000:2000"
    group_add: [nogroup, 3000]
    working_dir: /made/for/it
    hostname: short.example.test
    environment: [PLAIN=list, EMPTY=, FROM_DOTENV, NOT_SET, "SPACED=a b=c", "DOLLAR=$$x"]
    env_file: files/first.vars
    labels: [plain=list, empty]
    label_file: files/first.labels
    extra_hosts: ["printer:192.0.2.7", "scanner=192.0.2.8", "six=[2001:db8::1]", "server:host-gateway"]
    dns: ${HOST_ADDRESS}
    dns_search: example.test
    dns_opt: ["ndots:2", use-vc]
    sysctls: [net.core.somaxconn=777]
    ulimits: {nofile: 2000}
    tmpfs: /scratch
    shm_size: 32m
    cap_add: [NET_ADMIN, cap_sys_time]
    cap_drop: [CHOWN]
    security_opt: ["no-new-privileges:true"]
    devices: ["/dev/zero:/dev/short:r", /dev/full]
    cpus: 0.5
    cpu_shares: 512
    cpuset: "0"
    mem_limit: 64m
    mem_reservation: 16m
    memswap_limit: 96m
    mem_swappiness: 10
    pids_limit: 50
    oom_score_adj: 300
    ipc: shareable
    logging: {driver: local, options: {max-size: 1m}}
    secrets: [from_file, from_variable]
    configs: [from_file, from_content]
    volumes: [plain:/plain, "outside:/outside:ro"]
    restart: always

  # Mappings and long forms.
  long:
    image: busybox:latest
    entrypoint: [sh, -c]
    command: [*wait]
    user: nobody
    tty: true
    stdin_open: true
    environment: {PLAIN: mapping, NUMBER: 1.50, TRUTH: true, FROM_DOTENV: null, FIRST: overridden}
    env_file:
      - files/first.vars
      - {path: files/raw.vars, format: raw}
      - {path: files/missing.vars, required: false}
    labels: {plain: mapping, number: 1}
    label_file: [files/first.labels]
    extra_hosts: {printer: 192.0.2.7, twice: [192.0.2.9, 192.0.2.10]}
    dns: ["${HOST_ADDRESS}"]
    dns_search: [one.test, two.test]
    sysctls: {net.ipv4.tcp_keepalive_time: 77, kernel.msgmax: 4096}
    ulimits: {nofile: {soft: 1000, hard: 3000}, core: 0}
    tmpfs: ["/owned:size=2m,mode=1770,uid=65534,gid=65534,exec", "/sized:size=1m", /www, "/fixed:ro"]
    shm_size: 16777216
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: [seccomp=unconfined, "apparmor:unconfined", systempaths=unconfined]
    devices: [{source: /dev/zero, target: /dev/long, permissions: rw}]
    cpu_quota: 25000
    cpu_period: 50000
    mem_limit: 67108864
    memswap_limit: -1
    ipc: private
    blkio_config:
      device_read_bps: [{path: "${DISK}", rate: 12mb}]
      device_write_bps: [{path: "${DISK}", rate: 1048576}]
      device_read_iops: [{path: "${DISK}", rate: 120}]
      device_write_iops: [{path: "${DISK}", rate: 30}]
    logging: {options: {max-size: 2m}}
    secrets:
      - {source: from_variable, target: /etc/only-uid, uid: "103"}
      - {source: private_file, target: /etc/private}
    configs:
      - {source: from_variable, target: /etc/variable.conf}
    volumes: [{type: volume, source: configured, target: /configured}]
    restart: always

  limited:
    <<: *idle
    read_only: true
    profiles: [chosen]
    logging: {driver: none}
    deploy:
      resources:
        limits: {cpus: "0.25", memory: 48m, pids: 40}
        reservations: {memory: 24m}
      restart_policy: {condition: any}
  unchosen: {<<: *idle, profiles: [other]}
  scaled-to-zero: {<<: *idle, scale: 0}
  unconfined:
    <<: *idle
    pid: host
    ipc: host
    init: false
    healthcheck: {test: [NONE]}
    pids_limit: -1
    restart: always
  # Values that mean "none", "all" or "the default", and unusual spellings.
  corners:
    <<: *idle
    entrypoint: ""
    user: "4000"
    environment: ["BRACES={{not a template}}", "LINES=one\ntwo", "UNICODE=\u00e9\u4e16"]
    labels: {braces: "{{.Name}}"}
    cap_add: [ALL]
    cap_drop: [NET_RAW]
    security_opt: ["no-new-privileges=false", "label:disable"]
    ulimits: {core: -1, stack: {soft: 4194304, hard: -1}}
    dns_search: .
    cpu_quota: -1
    mem_limit: 0.0625g
    memswap_limit: 64m
    mem_swappiness: 0
    logging: {driver: json-file}
    stop_signal: KILL
    stop_grace_period: 0s
    healthcheck: {test: [CMD, "true"], interval: 1500ms, retries: 0, timeout: 0s}
    secrets: [{source: from_file, target: below/it}]
    configs: [{source: from_file, target: /etc/app/../dotted.conf}, {source: empty, target: /etc/empty.conf}]
    deploy: {mode: global, restart_policy: {delay: 1s}}

  # Builds, and what a service takes from its image.
  built:
    build:
      context: image
      dockerfile: Other.Dockerfile
      target: chosen
      args: {GIVEN: mapping, FROM_DOTENV: null}
      labels: {built: mapping}
      tags: ["keys-extra:1"]
      extra_hosts: ["mirror=192.0.2.11"]
      network: none
      no_cache: true
    environment: [OF_IMAGE_UNSET]
    healthcheck: {interval: 2s}
    restart: always
  built-short:
    build: image
    entrypoint: []
    command: [sh, -c, *wait]
    healthcheck: {disable: true}
    secrets: [{source: from_variable, target: renamed, uid: "103", gid: "104", mode: 0440}]
    configs: [{source: from_content, target: /etc/app/app.conf, uid: "105", gid: "106", mode: "0750"}]
    restart: always

  # Names and ports.
  front:
    <<: *idle
    hostname: front-host
    dns: ${HOST_ADDRESS}
    networks: [default, shared]
    ports:
      - "18601:80"
      - "18601:80/udp"
      - "18602-18603:82-83"
      - {target: 84, published: 18604, protocol: udp, mode: host}
      - {target: 85, published: "18605", mode: ingress}
    restart: always
  middle:
    <<: *idle
    dns: ${HOST_ADDRESS}
    environment: [FRONT=http://keys-front-1]
    networks: {default: {aliases: [api]}, closed: null}
    deploy: {mode: replicated, replicas: 2}
    restart: always
  back:
    <<: *idle
    networks: {closed: {aliases: [store], ipv4_address: 172.30.91.1}}
    restart: always

  # The start order, health and stops. Each of these services starts seconds after it could without its condition.
  job:
    image: busybox
    command: sleep 2
    restart: "no"
  after-job:
    image: busybox
    command: [sh, -c, "trap 'exit 7' USR1; sleep 2; touch /tmp/ready; sleep 9999 & wait"]
    depends_on: {job: {condition: service_completed_successfully}}
    healthcheck: {test: [CMD, test, -e, /tmp/ready], interval: 1s, timeout: 50s, retries: 4, start_period: 5m}
    stop_signal: SIGUSR1
    restart: always
  after-healthy:
    <<: *idle
    depends_on: {after-job: {condition: service_healthy}}
    healthcheck: {test: [CMD-SHELL, "true"], interval: 2s}
    restart: always
  after-started:
    image: busybox
    command: sleep 9999
    depends_on: {after-healthy: {condition: service_started}}
    stop_grace_period: 2s
    restart: always

  # Restarts.
  restarts-once:
    <<: *ending
    depends_on: [after-healthy]
    deploy: {restart_policy: {condition: on-failure, max_attempts: 1}}
  restarts-on-failure: {<<: *ending, deploy: {restart_policy: {condition: on-failure}}}
  restarts-always: {<<: *ending, deploy: {restart_policy: {condition: any}}}
  restarts-never: {<<: *ending, deploy: {restart_policy: {condition: none}}}
  restarts-unset: {<<: *ending}
  turns-unhealthy:
    <<: *idle
    healthcheck: {test: "test ! -e /tmp/ill", interval: 1s, retries: 1}
    restart: always

networks:
  closed:
    name: keys-closed
    internal: true
    attachable: true
    labels: {purpose: closed}
    ipam: {config: [{subnet: 172.30.91.0/24, gateway: 172.30.91.254, ip_range: 172.30.91.64/27}]}
  shared: {name: keys-shared, external: true}

volumes:
  plain: {labels: [purpose=plain]}
  configured:
    name: keys-configured
    driver: local
    driver_opts: {type: tmpfs, device: tmpfs, o: "size=3m,uid=65534"}
  outside: {name: keys-outside, external: true}

secrets:
  from_file: {file: files/public.txt}
  private_file: {file: files/private.txt}
  from_variable: {environment: FROM_DOTENV}

configs:
  from_file: {file: files/public.txt}
  empty: {content: ""}
  from_content: {content: "name=${FROM_DOTENV}\n"}
  from_variable: {environment: FROM_DOTENV}
