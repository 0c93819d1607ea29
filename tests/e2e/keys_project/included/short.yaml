services:
  scaled:
    extends: template
    profiles: !reset []
    scale: 2
  template:
    image: busybox
    init: true
    command: sleep 9999
    environment: {INHERITED: same file}
    profiles: [never]
    restart: always
