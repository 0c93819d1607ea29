# Protects the orders against the loss of a host. Deploy it on top of compose.yaml.
# It is a file of its own because Docker Compose refuses these options, and hosts need btrfs-progs and restic for them.
volumes:
  data:
    driver_opts:
      size: 1G
      standby: 1
      backup-every: 6h
      backup-keep: 7d,4w
