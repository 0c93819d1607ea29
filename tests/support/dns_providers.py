"""Mocks on loopback of the DNS APIs of Cloudflare and Hetzner, with the services' delays, limits and errors.

The numbers are attributes, so that a test can reach a limit quickly.
"""

import asyncio
import itertools
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ipaddress import ip_address, ip_network
from typing import Any, TypeVar

from aiohttp import web

from support.bind import ZONE
from support.etcd_lab import free_port

TOKEN = "token-of-the-tests-0123456789"
READ_ONLY_TOKEN = "token-that-only-reads-0123456789"
NAMESERVER = "ns.provider.invalid"
_PRIVATE_NETWORKS = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))


class FakeApi:
    """The base of the mock DNS provider APIs: holds a zone's records, and logs and answers HTTP requests.

    ``records`` has Cloudflare's fields by ID: name, type, content, ttl, and perhaps proxied.
    """

    #: How long each answer takes.
    latency_s = 0.05

    def __init__(self) -> None:
        self.port = free_port("127.0.0.1")
        self.url = f"http://127.0.0.1:{self.port}/v1"
        self.records: dict[str, dict[str, Any]] = {}
        #: The method and path of every request, also of those that were refused.
        self.log: list[tuple[str, str]] = []
        self.fails_to_list = False
        self._ids = itertools.count(1)

    def add(self, name: str, kind: str, content: str, ttl: int = 3600, **more: Any) -> None:
        """Adds a record as the zone's owner would, in the provider's own notation."""
        self.records[str(next(self._ids))] = {"name": name, "type": kind, "content": content, "ttl": ttl, **more}

    def find(self, name: str, kind: str = "A") -> dict[str, dict[str, Any]]:
        """Returns the records of a name and type, by id."""
        return {
            key: found for key, found in self.records.items() if (found["name"], found["type"]) == (name, kind)
        }

    def values(self, name: str, kind: str = "A") -> list[str]:
        return sorted(record["content"] for record in self.find(name, kind).values())

    async def handle(self, request: web.Request) -> web.Response:
        body = await request.json() if request.can_read_body else {}
        self.log.append((request.method, request.path))
        await asyncio.sleep(self.latency_s)
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        refusal = self.refusal(request.method, token)
        if refusal is not None:
            return refusal
        return self.answer(request.method, request.path.split("/")[2:], dict(request.query), body)

    def refusal(self, method: str, token: str) -> web.Response | None:
        """Returns the error for a request that the token or the rate limit does not allow."""
        raise NotImplementedError

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        raise NotImplementedError


class Cloudflare(FakeApi):
    """A mock of Cloudflare's DNS API, which has one record object for each value. The zone has the limits of a new
    zone on the free plan.
    """

    max_records = 200
    #: One request more within the period blocks all requests for a whole period.
    max_requests, period_s = 1200, 300

    def __init__(self) -> None:
        super().__init__()
        self.zone_name = ZONE
        self._requests_at_s: list[float] = []
        self._blocked_until_s = 0.0

    def error(self, status: int, message: str, code: int = 10000) -> web.Response:
        errors = [{"code": code, "message": message}]
        return web.json_response({"success": False, "errors": errors, "result": None}, status=status)

    def refusal(self, method: str, token: str) -> web.Response | None:
        if token not in (TOKEN, READ_ONLY_TOKEN):
            return self.error(403, "Invalid access token", 9109)
        now_s = time.monotonic()
        self._requests_at_s = [at_s for at_s in self._requests_at_s if at_s > now_s - self.period_s] + [now_s]
        if len(self._requests_at_s) > self.max_requests and now_s >= self._blocked_until_s:
            self._blocked_until_s = now_s + self.period_s
        if now_s < self._blocked_until_s:
            return self.error(429, "Please wait and consider throttling your request speed", 971)
        if token == READ_ONLY_TOKEN and method != "GET":
            return self.error(403, "Authentication error")
        return None

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        match method, path:
            case "GET", ["zones"]:
                zone = {"id": "z1", "name": self.zone_name, "status": "active", "name_servers": [NAMESERVER]}
                return self._page([zone], int(query.get("page", 1)), min(int(query.get("per_page", 20)), 50))
            case "GET", ["zones", "z1", "dns_records"]:
                if self.fails_to_list:
                    return self.error(500, "internal error")
                records = [{"id": key, **record} for key, record in self.records.items()]
                return self._page(records, int(query.get("page", 1)), int(query.get("per_page", 100)))
            case "POST", ["zones", "z1", "dns_records"]:
                if len(self.records) >= self.max_records:
                    return self.error(400, "Record quota exceeded.", 81045)
                return self._store(str(next(self._ids)), {"ttl": 1, "proxied": False, **body})
            case _, ["zones", "z1", "dns_records", key] if key not in self.records:
                return self.error(404, "Record does not exist.", 81044)
            case "PATCH", ["zones", "z1", "dns_records", key]:
                return self._store(key, self.records[key] | body)
            case "DELETE", ["zones", "z1", "dns_records", key]:
                del self.records[key]
                return web.json_response({"success": True, "result": {"id": key}})
        return self.error(403, "Authentication error")

    def _store(self, key: str, record: dict[str, Any]) -> web.Response:
        if record["ttl"] != 1 and not 60 <= record["ttl"] <= 86400:
            return self.error(400, "TTL must be between 60 and 86400 seconds, or 1 for Automatic.", 9021)
        if record.get("proxied"):
            if record["type"] not in ("A", "AAAA", "CNAME"):
                return self.error(400, "This record type cannot be proxied.", 9004)
            if record["type"] == "A" and any(ip_address(record["content"]) in net for net in _PRIVATE_NETWORKS):
                return self.error(400, f"Target {record['content']} is not allowed for a proxied record.", 9003)
            record["ttl"] = 1
        if record["type"] == "A" and self.find(record["name"], "CNAME"):
            return self.error(400, "A CNAME record with that host already exists.", 81054)
        for other_key, other in self.find(record["name"], record["type"]).items():
            if other_key != key and other["content"] == record["content"]:
                return self.error(400, "An identical record already exists.", 81058)
        self.records[key] = record
        return web.json_response({"success": True, "result": {"id": key, **record}})

    def _page(self, objects: list[Any], page: int, size: int) -> web.Response:
        result = objects[(page - 1) * size : page * size]
        info = {"page": page, "per_page": size, "count": len(result), "total_count": len(objects)}
        return web.json_response({"success": True, "result": result, "result_info": info})


class Hetzner(FakeApi):
    """A mock of Hetzner's DNS API, which has record sets with relative names. A change starts an action, and is
    applied only when the action ends.
    """

    #: The real service takes 2 to 20 s.
    action_s = 10.0
    max_values = 50

    def __init__(self) -> None:
        super().__init__()
        self.add(ZONE, "NS", f"{NAMESERVER}.")
        #: The rest of the hour's 3,600 requests. One comes back each second.
        self.requests_left = 3600.0
        #: The names whose record sets are protected against changes, and those whose actions end with an error.
        self.protected: set[str] = set()
        self.failing: set[str] = set()
        self.most_actions_at_once = 0
        self._actions: list[dict[str, Any]] = []
        self._locked: set[tuple[str, str]] = set()
        self._refilled_at_s = time.monotonic()

    def error(self, status: int, message: str, code: str) -> web.Response:
        return web.json_response({"error": {"code": code, "message": message, "details": None}}, status=status)

    def refusal(self, method: str, token: str) -> web.Response | None:
        if token not in (TOKEN, READ_ONLY_TOKEN):
            return self.error(401, "unable to authenticate", "unauthorized")
        now_s = time.monotonic()
        self.requests_left = min(self.requests_left + now_s - self._refilled_at_s, 3600)
        self._refilled_at_s = now_s
        if self.requests_left < 1:
            return self.error(429, "limit of 3600 requests per hour reached", "rate_limit_exceeded")
        self.requests_left -= 1
        if token == READ_ONLY_TOKEN and method != "GET":
            return self.error(401, "the token is only allowed to perform GET requests", "token_readonly")
        return None

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        values = [record["value"] for record in body["records"]] if "records" in body else None
        if values is not None and not 0 < len(set(values)) == len(values) <= self.max_values:
            return self.error(422, "invalid input in field 'records'", "invalid_input")
        if (body.get("ttl") or 60) < 60:
            return self.error(422, "invalid input in field 'ttl'", "invalid_input")
        match method, path:
            case "GET", ["zones", zone] if zone in ("1", ZONE):
                return web.json_response({"zone": {"id": 1, "name": ZONE, "mode": "primary", "ttl": 3600}})
            case "GET", ["zones", "1", "rrsets"]:
                if self.fails_to_list:
                    return self.error(500, "internal error", "server_error")
                return self._rrsets(int(query.get("page", 1)), min(int(query.get("per_page", 25)), 100))
            case "POST", ["zones", "1", "rrsets"]:
                return self._start(body["name"], body["type"], values, body.get("ttl"), is_new=True)
            case "POST", ["zones", "1", "rrsets", name, kind, "actions", "set_records" | "change_ttl"]:
                return self._start(name, kind, values, body.get("ttl"))
            case "DELETE", ["zones", "1", "rrsets", name, kind]:
                return self._start(name, kind, [], None)
            case "GET", ["actions", number]:
                return web.json_response({"action": self._actions[int(number) - 1]})
        return self.error(404, "not found", "not_found")

    def _rrsets(self, page: int, size: int) -> web.Response:
        rrsets: dict[str, Any] = {}
        for record in self.records.values():
            name = record["name"].removesuffix(ZONE).rstrip(".") or "@"
            key = f"{name}/{record['type']}"
            empty = {
                "id": key,
                "name": name,
                "type": record["type"],
                "ttl": record["ttl"],
                "zone": 1,
                "records": [],
            }
            rrsets.setdefault(key, empty)["records"].append({"value": record["content"]})
        pagination = {"page": page, "per_page": size, "next_page": page + 1 if page * size < len(rrsets) else None}
        listed = list(rrsets.values())[(page - 1) * size : page * size]
        return web.json_response({"rrsets": listed, "meta": {"pagination": pagination}})

    def _start(
        self, relative: str, kind: str, values: list[str] | None, ttl: int | None, *, is_new: bool = False
    ) -> web.Response:
        name = ZONE if relative == "@" else f"{relative}.{ZONE}"
        if (name, kind) in self._locked:
            return self.error(423, "there is already an action running", "locked")
        if is_new and self.find(name, kind):
            return self.error(409, "the RRSet already exists", "uniqueness_error")
        if not is_new and not self.find(name, kind):
            return self.error(404, "RRSet not found", "not_found")
        if name in self.protected:
            return self.error(423, "the RRSet is protected", "protected")
        if kind == "TXT" and not all(value.startswith('"') for value in values or ()):
            return self.error(422, "TXT records must be fully escaped with double quotes", "invalid_input")
        action = {"id": len(self._actions) + 1, "status": "running", "error": None}
        self._actions.append(action)
        self._locked.add((name, kind))
        self.most_actions_at_once = max(self.most_actions_at_once, len(self._locked))
        asyncio.get_running_loop().call_later(self.action_s, self._finish, action, name, kind, values, ttl)
        return web.json_response(
            {"action": action, "rrset": {"name": relative, "type": kind, "zone": 1}}, status=201
        )

    def _finish(self, action: Any, name: str, kind: str, values: list[str] | None, ttl: int | None) -> None:
        self._locked.remove((name, kind))
        if name in self.failing:
            action.update(status="error", error={"code": "action_failed", "message": "Action failed"})
            return
        old = [self.records.pop(key) for key in self.find(name, kind)]
        if values is None:
            values = [record["content"] for record in old]
        for value in values:
            self.add(name, kind, value, ttl or old[0]["ttl"])
        action["status"] = "success"


Api = TypeVar("Api", bound=FakeApi)


@asynccontextmanager
async def serving(api: Api) -> AsyncIterator[Api]:
    runner = web.ServerRunner(web.Server(api.handle), shutdown_timeout=0.01)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", api.port).start()
    try:
        yield api
    finally:
        await runner.cleanup()
