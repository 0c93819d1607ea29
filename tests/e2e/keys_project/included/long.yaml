services:
  included:
    image: busybox
    init: true
    command: sleep 9999
    env_file: first.vars
    environment: {INCLUDED: "${OF_INCLUDE}"}
    restart: always
