services:
  base:
    image: busybox
    environment: {INHERITED: other file, PLAIN: of the base}
    cap_drop: [MKNOD]
