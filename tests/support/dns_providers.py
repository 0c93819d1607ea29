"""Stand-ins on loopback for the DNS APIs of Cloudflare and Hetzner, after their documentation."""

import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web

from support.bind import ZONE
from support.etcd_lab import free_port

TOKEN = "token-of-the-tests-0123456789"


class FakeApi:
    """``records`` has, by id, the fields of Cloudflare's: name, type, content, ttl, and perhaps proxied."""

    def __init__(self) -> None:
        self.port = free_port("127.0.0.1")
        self.url = f"http://127.0.0.1:{self.port}/v1"
        self.records: dict[str, dict[str, Any]] = {}
        self.fails_to_list = False
        self._ids = itertools.count(1)

    def add(self, name: str, kind: str, content: str, ttl: int = 3600, **more: Any) -> None:
        self.records[str(next(self._ids))] = {"name": name, "type": kind, "content": content, "ttl": ttl, **more}

    def values(self, name: str, kind: str = "A") -> list[str]:
        return sorted(
            each["content"] for each in self.records.values() if (each["name"], each["type"]) == (name, kind)
        )

    async def handle(self, request: web.Request) -> web.Response:
        if request.headers.get("Authorization") != f"Bearer {TOKEN}":
            return self.error(403, "invalid token")
        body = await request.json() if request.can_read_body else {}
        return self.answer(request.method, request.path.split("/")[2:], dict(request.query), body)

    def error(self, status: int, message: str) -> web.Response:
        raise NotImplementedError

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        raise NotImplementedError


class Cloudflare(FakeApi):
    """One object for each value. The token may not read page rules."""

    def error(self, status: int, message: str) -> web.Response:
        return web.json_response(
            {"success": False, "errors": [{"code": 10000, "message": message}]}, status=status
        )

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        match method, path:
            case "GET", ["zones"]:
                return self._page([{"id": "z1", "name": ZONE, "name_servers": ["ns.provider.invalid"]}], query)
            case "GET", ["zones", "z1", "dns_records"]:
                if self.fails_to_list:
                    return self.error(500, "internal error")
                return self._page([{"id": key, **each} for key, each in self.records.items()], query)
            case "POST", ["zones", "z1", "dns_records"]:
                self.add(body.pop("name"), body.pop("type"), **body)
            case "PUT", ["zones", "z1", "dns_records", key]:
                self.records[key] = body
            case "DELETE", ["zones", "z1", "dns_records", key]:
                del self.records[key]
            case _:
                return self.error(403, "not permitted")
        return web.json_response({"success": True, "result": {}})

    def _page(self, objects: list[Any], query: dict[str, str]) -> web.Response:
        page, size = int(query["page"]), int(query["per_page"])
        result = objects[(page - 1) * size : page * size]
        info = {"page": page, "per_page": size, "count": len(result), "total_count": len(objects)}
        return web.json_response({"success": True, "result": result, "result_info": info})


class Hetzner(FakeApi):
    """Record sets with relative names. A change is made only when its action is asked for."""

    def __init__(self) -> None:
        super().__init__()
        self.add(ZONE, "NS", "ns.provider.invalid.")
        self._actions: list[tuple[str, str, list[str] | None, int | None]] = []

    def error(self, status: int, message: str) -> web.Response:
        return web.json_response({"error": {"code": "failed", "message": message, "details": None}}, status=status)

    def answer(self, method: str, path: list[str], query: dict[str, str], body: Any) -> web.Response:
        zone = {"id": 1, "name": ZONE, "mode": "primary", "ttl": 3600}
        values = [each["value"] for each in body["records"]] if "records" in body else None
        match method, path:
            case "GET", ["zones"]:
                return web.json_response({"zones": [zone]})
            case "GET", ["zones", "1"]:
                return web.json_response({"zone": zone})
            case "GET", ["zones", "1", "rrsets"]:
                return self.error(500, "internal error") if self.fails_to_list else self._rrsets()
            case "POST", ["zones", "1", "rrsets"]:
                self._actions.append((body["name"], body["type"], values, body["ttl"]))
            case "POST", ["zones", "1", "rrsets", name, kind, "actions", "set_records" | "change_ttl"]:
                self._actions.append((name, kind, values, body.get("ttl")))
            case "DELETE", ["zones", "1", "rrsets", name, kind]:
                self._actions.append((name, kind, [], None))
            case "GET", ["actions", number]:
                self._run(*self._actions[int(number) - 1])
                return web.json_response({"action": {"id": int(number), "status": "success"}})
            case _:
                return self.error(404, "not found")
        action = {"id": len(self._actions), "status": "running"}
        return web.json_response({"action": action, "rrset": {"name": "@", "type": "A", "zone": 1}}, status=201)

    def _rrsets(self) -> web.Response:
        rrsets: dict[str, Any] = {}
        for each in self.records.values():
            name = each["name"].removesuffix(ZONE).rstrip(".") or "@"
            key = f"{name}/{each['type']}"
            empty = {"id": key, "name": name, "type": each["type"], "ttl": each["ttl"], "zone": 1, "records": []}
            rrsets.setdefault(key, empty)["records"].append({"value": each["content"]})
        return web.json_response({"rrsets": list(rrsets.values())})

    def _run(self, relative: str, kind: str, values: list[str] | None, ttl: int | None) -> None:
        name = ZONE if relative == "@" else f"{relative}.{ZONE}"
        keys = [key for key, each in self.records.items() if (each["name"], each["type"]) == (name, kind)]
        old = [self.records.pop(key) for key in keys]
        for value in [each["content"] for each in old] if values is None else values:
            self.add(name, kind, value, ttl or old[0]["ttl"])


@asynccontextmanager
async def serving(api: FakeApi) -> AsyncIterator[FakeApi]:
    runner = web.ServerRunner(web.Server(api.handle), shutdown_timeout=0.01)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", api.port).start()
    try:
        yield api
    finally:
        await runner.cleanup()
