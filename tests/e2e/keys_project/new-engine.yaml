# Keys that Docker Compose refuses or drops on engine 20.10.
services:
  after-job:
    healthcheck: {start_interval: 1s}
  # Engine 20.10 cannot start a privileged container on a machine that lacks a capability, as a container for CI does.
  unconfined:
    privileged: true
  back:
    networks:
      closed:
        driver_opts: {com.docker.network.endpoint.sysctls: net.ipv4.conf.IFNAME.log_martians=1}
        interface_name: eth7
