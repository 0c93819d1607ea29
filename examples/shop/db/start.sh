#!/bin/sh
set -eu

if [ ! -d "$PGDATA" ]; then
  # The directory gets its name last, so that an interrupted first start is repeated.
  rm -rf "$PGDATA.new"
  initdb --pgdata="$PGDATA.new" --encoding=UTF8 --locale=C.UTF-8 --auth-local=peer --auth-host=scram-sha-256 \
    --pwfile=/run/secrets/postgres_password
  echo 'host all all all scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
  mv "$PGDATA.new" "$PGDATA"
fi
exec postgres -c listen_addresses='*'
