"""Connections to PostgreSQL."""

from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2
from psycopg2.extras import RealDictCursor


def secret(name):
    return Path("/run/secrets", name).read_text(encoding="utf-8-sig").strip()


def login():
    """The application's user and password."""
    user, colon, password = secret("db_login").partition(":")
    if not colon:
        raise SystemExit("the secret db_login must have the form USER:PASSWORD")
    return user, password


def connect(user, password, database="shop"):
    # Without these timeouts, a request would wait for minutes for a database whose host has died.
    timeouts = {"connect_timeout": 5, "tcp_user_timeout": 5000, "keepalives_idle": 2, "keepalives_interval": 1}
    return psycopg2.connect(host="db", dbname=database, user=user, password=password, **timeouts)


@contextmanager
def transaction():
    """Yields a cursor, and commits at the end of the block."""
    # Closing discards a transaction that failed. A rollback would hide a lost connection behind an InterfaceError.
    with closing(connect(*login())) as connection:
        yield connection.cursor(cursor_factory=RealDictCursor)
        connection.commit()
