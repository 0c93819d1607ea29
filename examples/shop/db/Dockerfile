FROM debian:bookworm-slim

# The package would create a database of its own. Ours is created in the volume, at the first start.
RUN mkdir -p /etc/postgresql-common/createcluster.d \
    && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/shop.conf \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o postgres -g postgres /run/postgresql

ENV PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/bin:/bin PGDATA=/var/lib/postgresql/data
COPY start.sh /usr/local/bin/
USER postgres
# On SIGTERM, PostgreSQL would wait until all clients have disconnected.
STOPSIGNAL SIGINT
CMD ["sh", "/usr/local/bin/start.sh"]
