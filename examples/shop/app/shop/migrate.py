"""Creates the database and its users, and applies the files in migrations/ that are new. It can run repeatedly."""

from contextlib import closing
from pathlib import Path

from psycopg2 import sql

from shop.database import connect, login, secret

#: A user has only one password, so a password change switches to the other user.
USERS = ("shop_a", "shop_b")


def create_database(password):
    with closing(connect("postgres", password, "postgres")) as connection, connection.cursor() as cursor:
        connection.autocommit = True
        cursor.execute("SELECT FROM pg_database WHERE datname = 'shop'")
        if not cursor.rowcount:
            cursor.execute("CREATE DATABASE shop")


def create_users(cursor):
    """The role shop has the privileges, and both users inherit them. Only the one in use gets a password."""
    cursor.execute("SELECT FROM pg_roles WHERE rolname = 'shop'")
    if cursor.rowcount:
        return
    current, password = login()
    if current not in USERS:
        raise SystemExit(f"the user in the secret db_login must be {' or '.join(USERS)}")
    cursor.execute("CREATE ROLE shop")
    for user in USERS:
        statement = sql.SQL("CREATE USER {} IN ROLE shop PASSWORD %s").format(sql.Identifier(user))
        cursor.execute(statement, (password if user == current else None,))


def apply_migrations(cursor):
    cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
    for path in sorted(Path(__file__).with_name("migrations").glob("*.sql")):
        cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", (path.name,))
        if cursor.rowcount:
            print(f"applying {path.name}")
            cursor.execute(path.read_text())


def main():
    password = secret("postgres_password")
    create_database(password)
    with closing(connect("postgres", password)) as connection, connection, connection.cursor() as cursor:
        create_users(cursor)
        apply_migrations(cursor)


if __name__ == "__main__":
    main()
