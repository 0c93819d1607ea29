"""The shop's page and its API."""

import psycopg2
from flask import Blueprint, Flask, current_app, redirect, render_template, request

from shop import VERSION
from shop.database import transaction

MAX_ITEM_CHARS = 200

pages = Blueprint("shop", __name__)


def create_app():
    # A server with a wrong password ends here, before it gets any request, and its update is rolled back.
    with transaction() as cursor:
        cursor.execute("SELECT FROM orders LIMIT 1")
    app = Flask(__name__)
    app.register_blueprint(pages)
    return app


@pages.get("/")
def index():
    with transaction() as cursor:
        cursor.execute("SELECT id, item, shipped_at FROM orders ORDER BY id DESC LIMIT 20")
        return render_template("index.html", orders=cursor.fetchall(), version=VERSION)


@pages.get("/orders")
def list_orders():
    with transaction() as cursor:
        cursor.execute("SELECT id, item, shipped_at IS NOT NULL AS shipped FROM orders ORDER BY id")
        return cursor.fetchall()


@pages.post("/orders")
def place_order():
    item = request.form.get("item", "").strip()
    if not 0 < len(item) <= MAX_ITEM_CHARS or not item.isprintable():
        return {"error": f"item must be one line of 1 to {MAX_ITEM_CHARS} characters"}, 400
    with transaction() as cursor:
        cursor.execute("INSERT INTO orders (item) VALUES (%s) RETURNING id", (item,))
        order = cursor.fetchone()
    if "text/html" in request.headers.get("Accept", ""):
        return redirect("/", 303)
    return {"id": order["id"], "version": VERSION}, 201


@pages.get("/health")
def health():
    # This does not query the database: restarting the web servers would not bring it back.
    return "ok\n"


@pages.app_errorhandler(psycopg2.OperationalError)
def database_unavailable(error):
    current_app.logger.warning("the database is not available: %s", error)
    return {"error": "the database is not available"}, 503
