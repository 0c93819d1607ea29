# A lending library with 13 services and more than 13 mounts, written with the habits of public Compose projects.
name: library

x-app: &app
  image: library-app:1
  init: true
  restart: unless-stopped
  command: [sh, -c, 'echo "release $$RELEASE"; exec httpd -f -p 8080']
  healthcheck: {test: [CMD, "true"], interval: 5s}

x-after-db: &after-db
  db: {condition: service_healthy}

services:
  db:
    <<: *app
    container_name: library-db
    command: [sh, -c, 'test -e /data/loans || seq 400000 > /data/loans; exec httpd -f -p 5432']
    ports: ["5432:5432"]
    volumes:
      - /srv/library/db/accounts.sql:/init/accounts.sql:Z
      - /srv/library/db/books.sql:/init/books.sql:Z
      - /srv/library/db/branches.sql:/init/branches.sql:Z
      - /srv/library/db/charges.sql:/init/charges.sql:Z
      - /srv/library/db/data:/data:Z
      - db-config:/config
    deploy: {labels: {pyswarm.drill.check: test -s /data/loans}}
  queue:
    <<: *app
    # This image has a VOLUME at /data.
    image: library-queue:1
    command: [sh, -c, 'seq 1000 > /data/jobs; exec httpd -f -p 8080']
  search:
    <<: *app
    command: [sh, -c, 'seq 50000 > /index/words; exec httpd -f -p 8080']
    volumes: ["index:/index"]
  covers:
    <<: *app
    container_name: library-covers
    volumes: ["/srv/library/covers:/covers:z"]
  thumbnails:
    <<: *app
    depends_on: [covers]
    volumes: ["/srv/library/covers:/covers:z", /scratch]
  catalog:
    <<: *app
    image: library-app:${CATALOG_RELEASE:-1}
    container_name: library-catalog
    depends_on: *after-db
    volumes: ["./catalog.conf:/etc/catalog.conf"]
  accounts: {<<: *app, container_name: library-accounts, depends_on: *after-db}
  loans: {<<: *app, container_name: library-loans, depends_on: *after-db}
  reminders: {<<: *app, depends_on: [queue]}
  mail:
    <<: *app
    volumes: ["./mail.conf:/etc/mail.conf"]
  reports:
    <<: *app
    volumes: ["./reports.conf:/etc/reports.conf:ro"]
  web: {<<: *app, environment: {PUBLIC_URL: "http://web:8080"}}
  proxy:
    <<: *app
    ports: ["8000:8080"]
    volumes: ["./proxy.conf:/etc/proxy.conf:ro", {type: tmpfs, target: /run}]

volumes:
  db-config:
  index:
