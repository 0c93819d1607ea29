# The keys of `build`. Each build writes what it has seen into /built, and a random text into /random.
name: builds
services:
  # The engine's classic builder can build these two as well.
  inline:
    image: builds-named:1
    build:
      dockerfile_inline: |
        FROM busybox
        ARG GIVEN
        RUN echo $$GIVEN $$(ulimit -Sn) $$(ulimit -Hn) $$(grep -o 'size=[0-9]*k' /proc/mounts | grep 8192) > /built
        RUN cat /proc/sys/kernel/random/uuid > /random
      args: [GIVEN=list]
      labels: [built=list]
      shm_size: 8m
      ulimits: {nofile: {soft: 1500, hard: 2500}}
      no_cache: true
  pulled:
    build:
      dockerfile_inline: |
        FROM 127.0.0.1:5000/base
        RUN cp /release /built; cat /proc/sys/kernel/random/uuid > /random
      pull: true
  buildkit:
    build:
      dockerfile_inline: |
        FROM busybox AS filtered
        RUN cat /proc/sys/kernel/random/uuid > /random
        FROM busybox
        COPY --from=files public.txt /built
        RUN --mount=type=secret,id=from_file --mount=type=secret,id=renamed cat /run/secrets/* >> /built
        RUN --mount=type=ssh,id=deploy test -S "$$SSH_AUTH_SOCK" && echo agent >> /built
        RUN --network=host test -e /sys/class/net/docker0 && echo host network >> /built
        COPY --from=filtered /random /random
      additional_contexts: {files: ../files}
      secrets: [from_file, {source: from_variable, target: renamed}]
      ssh: [deploy=/srv/builds/builds/ssh-key]
      entitlements: [network.host]
      no_cache_filter: [filtered]
  foreign:
    build:
      dockerfile_inline: |
        FROM scratch
        COPY compose.yaml /
      platforms: [linux/arm64]
secrets:
  from_file: {file: ../files/private.txt}
  from_variable: {environment: FROM_DOTENV}
