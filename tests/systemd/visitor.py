"""A visitor of the shop, until its standard input ends. Arguments: the DNS server, its port, and the domain.

It uses each address for as long as a resolver may keep it, and prints what has happened as JSON.
"""

import http.client
import json
import select
import ssl
import subprocess
import sys
import time

TIMEOUT_S = 10


def resolve(server: str, port: str, domain: str) -> dict[str, float]:
    """The domain's addresses, each with the time until which it is valid."""
    asked_at_s = time.monotonic()
    argv = ["dig", "-r", f"@{server}", "-p", port, "+noall", "+answer", domain]
    lines = subprocess.run(argv, capture_output=True, text=True, check=False).stdout.splitlines()
    return {words[4]: asked_at_s + int(words[1]) for words in map(str.split, lines) if words[3:4] == ["A"]}


def ask(connection: http.client.HTTPConnection, path: str, domain: str, form: str | None = None) -> bytes:
    headers = {"Host": domain, "Content-Type": "application/x-www-form-urlencoded"}
    try:
        connection.request("POST" if form else "GET", path, form, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise http.client.HTTPException(response.status)
        return response.read()
    finally:
        connection.close()


def visit(server: str, port: str, domain: str) -> None:
    context = ssl.create_default_context(cafile="www.crt")
    valid_until_s: dict[str, float] = {}
    requests, failures, orders, refused = 0, [], {}, 0
    while not select.select([sys.stdin], [], [], 0.2)[0]:
        valid_until_s |= resolve(server, port, domain)
        for address in (each for each, until_s in valid_until_s.items() if time.monotonic() < until_s):
            requests += 1
            try:
                page = http.client.HTTPConnection(address, 443, TIMEOUT_S)
                page.connect()
                page.sock = context.wrap_socket(page.sock, server_hostname=domain)
                ask(page, "/", domain)
            except (OSError, http.client.HTTPException) as exc:
                failures.append(f"{time.strftime('%X')} {address}: {exc!r}")
            try:
                shop, item = http.client.HTTPConnection(address, 8080, TIMEOUT_S), f"item-{requests}"
                orders[item] = json.loads(ask(shop, "/orders", domain, f"item={item}"))["id"]
            except (OSError, http.client.HTTPException):
                refused += 1  # while the database moves
    print(json.dumps({"requests": requests, "failures": failures, "orders": orders, "refused": refused}))


if __name__ == "__main__":
    visit(*sys.argv[1:])
