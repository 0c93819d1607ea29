"""Ships the orders that wait. Several workers can run at the same time."""

import signal
import threading
from pathlib import Path

import psycopg2

from shop.database import transaction

#: The health check reads the time of this file.
ALIVE = Path("/tmp/alive")  # noqa: S108


def ship_orders():
    with transaction() as cursor:
        cursor.execute(
            "UPDATE orders SET shipped_at = now() WHERE id IN"
            " (SELECT id FROM orders WHERE shipped_at IS NULL LIMIT 1000 FOR UPDATE SKIP LOCKED)"
        )
        shipped = cursor.rowcount
    if shipped:
        print(f"orders shipped: {shipped}")


def main():
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    # A worker with a wrong password ends here, and its update is rolled back.
    ship_orders()
    ALIVE.touch()
    while not stopping.wait(1):
        try:
            ship_orders()
        except psycopg2.OperationalError as error:
            print(f"the database is not available: {error}")
        ALIVE.touch()


if __name__ == "__main__":
    main()
