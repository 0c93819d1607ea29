"""Reads and changes DNS zones through Cloudflare's API, which has an object for each value of a record set.

An account may make 1,200 requests in five minutes, and is then blocked for five minutes.
"""

from collections.abc import Iterator, Sequence
from http import HTTPStatus
from itertools import count
from typing import Any

import requests

from pyswarm.manager.resources.zones.protocol import TTL_S, Failure, RecordChange, RecordSet, ZoneRequest
from pyswarm.manager.resources.zones.providers.interface import (
    NO_SUCH_ZONE,
    REQUEST_TIMEOUT_S,
    Provider,
    ZoneContent,
    ZoneError,
    text_of_value,
    value_of,
    write_each,
)

_API_URL = "https://api.cloudflare.com/client/v4"
_ZONES_PER_PAGE, _RECORDS_PER_PAGE = 50, 100
#: The TTL "Auto" as the API writes it, and what it means. A proxied record can have no other TTL.
_AUTO_TTL, _AUTO_TTL_S = 1, 300
_STATUSES_OF_ZONE_ERRORS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS)


def connect(request: ZoneRequest) -> Provider:
    """Returns the provider that reads and changes the request's zone through Cloudflare's API. No request is sent
    yet.
    """
    return _Cloudflare(request)


class _Cloudflare:
    def __init__(self, request: ZoneRequest) -> None:
        self._zone = request.zone
        self._url = request.server or _API_URL
        self._session = requests.Session()
        self._session.headers["Authorization"] = f"Bearer {request.credentials.secret}"
        self._records_path = ""
        #: The API's objects, by name and type, and then by value.
        self._objects: dict[tuple[str, str], dict[str, Any]] = {}

    def read(self) -> ZoneContent:
        zones = [zone for zone in self._list("/zones", _ZONES_PER_PAGE) if _ascii(zone["name"]) == self._zone]
        if not zones:
            raise ZoneError(NO_SUCH_ZONE)
        # A zone that has moved between two accounts is listed in both.
        zone = min(zones, key=lambda zone: zone.get("status") != "active")
        self._records_path = f"/zones/{zone['id']}/dns_records"
        for record in self._list(self._records_path, _RECORDS_PER_PAGE):
            self._objects.setdefault((_ascii(record["name"]), record["type"]), {})[self._value(record)] = record
        records = []
        for (name, record_type), objects in self._objects.items():
            ttls = [record["ttl"] for record in objects.values()]
            ttl_s = max(_AUTO_TTL_S if ttl == _AUTO_TTL else ttl for ttl in ttls)
            # Cloudflare proxies all addresses of a name if one of them is proxied.
            is_proxied = any(record.get("proxied") for record in objects.values())
            records.append(RecordSet(name, record_type, tuple(sorted(objects)), ttl_s, is_proxied))
        return ZoneContent(tuple(records), tuple(zone.get("name_servers") or ()))

    def write(self, changes: Sequence[RecordChange]) -> list[Failure]:
        return write_each(self._change, changes)

    def _change(self, change: RecordChange) -> None:
        objects = self._objects.get((change.name, change.type), {})
        removed = [objects[value] for value in change.before if value not in change.after]
        added = [text_of_value(change.type, value) for value in change.after if value not in change.before]
        settings = {"ttl": _AUTO_TTL if change.is_proxied else TTL_S, "proxied": change.is_proxied}
        for record in removed:
            if added:
                # Overwriting needs no room in the zone's quota, and never leaves the name without a record.
                self._call("PATCH", self._path_of(record), json={"content": added.pop(), **settings})
            else:
                self._call("DELETE", self._path_of(record))
        for value in change.after:
            if value in objects and not change.is_proxied and objects[value]["ttl"] != TTL_S:
                self._call("PATCH", self._path_of(objects[value]), json={"ttl": TTL_S})
        sibling: dict[str, Any] = next(iter(objects.values()), {})
        notes = {key: sibling[key] for key in ("comment", "tags") if sibling.get(key)}
        for content in added:
            record = {"name": change.name, "type": change.type, "content": content, **settings, **notes}
            self._call("POST", self._records_path, json=record)

    def _value(self, record: Any) -> str:
        """Returns the value of one of Cloudflare's DNS records in the provider-independent form: the target of a
        CNAME or NS record is in lower case, fully qualified and without a trailing dot, and a plain TXT value has
        no quotes. Cloudflare writes a target in full, but without the trailing dot.
        """
        content = record.get("content") or ""
        if record["type"] in ("CNAME", "NS") and content != "@":
            return _ascii(content).removesuffix(".")
        return value_of(record["type"], content, self._zone)

    def _path_of(self, record: Any) -> str:
        return f"{self._records_path}/{record['id']}"

    def _list(self, path: str, per_page: int) -> Iterator[Any]:
        for page in count(1):
            answer = self._call("GET", path, params={"page": page, "per_page": per_page})
            yield from answer["result"]
            if len(answer["result"]) < answer["result_info"]["per_page"]:
                return

    def _call(self, method: str, path: str, **arguments: Any) -> Any:
        response = self._session.request(method, self._url + path, timeout=REQUEST_TIMEOUT_S, **arguments)
        if response.ok:
            return response.json()
        try:
            message = response.json()["errors"][0]["message"]
        except (ValueError, LookupError, TypeError):
            message = response.reason
        reason = f"{message} (HTTP {response.status_code})"
        if response.status_code in _STATUSES_OF_ZONE_ERRORS:
            raise ZoneError(reason)
        raise requests.HTTPError(reason)


def _ascii(name: str) -> str:
    """Returns the name in lower case and Punycode. Cloudflare shows international names decoded."""
    labels = name.lower().split(".")
    return ".".join(label if label.isascii() else f"xn--{label.encode('punycode').decode()}" for label in labels)
