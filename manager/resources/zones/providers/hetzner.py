"""The zones of Hetzner's Cloud API, through Hetzner's own library.

Hetzner answers a change with an action, which usually takes 2 to 20 s and may still fail. A project may make 3,600
requests in an hour, which is one a second. So all changes are started together, and only the oldest unfinished
action is polled. An action then normally costs two requests, and the wait one request every two seconds. A change
of both values and TTL takes two actions.

The library itself repeats a request up to five times, with growing delays, for example after a timeout, a conflict
or a rate limit. This module sees such an error only if the last attempt fails too.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from hcloud import APIException, Client
from hcloud.zones import ZoneRecord

from pyswarm.manager.resources.zones.protocol import TTL_S, Failure, RecordChange, RecordSet, ZoneRequest
from pyswarm.manager.resources.zones.providers.interface import (
    NO_SUCH_ZONE,
    REQUEST_TIMEOUT_S,
    Provider,
    ZoneContent,
    ZoneError,
    absolute_name,
    apex_nameservers,
    reason_of,
    text_of_value,
    value_of,
    write_each,
)

POLL_INTERVAL_S = 2.0
#: How long the actions that were started together are waited for. An action that is found still running after that
#: time counts as failed, so that the zone's next changes need not wait for it.
ACTION_TIMEOUT_S = 40.0
_CODES_OF_ZONE_ERRORS = ("unauthorized", "token_readonly", "rate_limit_exceeded")


def connect(request: ZoneRequest) -> Provider:
    """Returns the provider that reads and changes the request's zone through Hetzner's API. No request is sent
    yet.
    """
    return _Hetzner(request)


class _Hetzner:
    def __init__(self, request: ZoneRequest) -> None:
        endpoint: dict[str, Any] = {"api_endpoint": request.server} if request.server else {}
        self._client = Client(request.credentials.secret, timeout=REQUEST_TIMEOUT_S, **endpoint)
        self._name = request.zone
        self._zone: Any = None
        self._rrsets: dict[tuple[str, str], Any] = {}

    def read(self) -> ZoneContent:
        try:
            self._zone = self._client.zones.get(self._name)
        except APIException as exc:
            raise ZoneError(NO_SUCH_ZONE if exc.code == "not_found" else str(exc)) from exc
        records = []
        for rrset in self._zone.get_rrset_all():
            name = absolute_name(rrset.name, self._name)
            self._rrsets[name, rrset.type] = rrset
            values = tuple(sorted(self._records_by_value(rrset)))
            records.append(RecordSet(name, rrset.type, values, rrset.ttl or self._zone.ttl))
        return ZoneContent(tuple(records), apex_nameservers(self._name, records))

    def write(self, changes: Sequence[RecordChange]) -> list[Failure]:
        failures = self._run(self._start_values, [change for change in changes if change.before != change.after])
        # A TTL takes an action of its own, which must not meet the other action on the same record set.
        failed = {(failure.name, failure.type) for failure in failures}
        with_other_ttl = []
        for change in changes:
            key = change.name, change.type
            if change.before and change.after and key not in failed and self._rrsets[key].ttl != TTL_S:
                with_other_ttl.append(change)
        return failures + self._run(self._start_ttl, with_other_ttl)

    def _start_values(self, change: RecordChange) -> Any:
        rrset = self._rrsets.get((change.name, change.type))
        present = self._records_by_value(rrset) if rrset is not None else {}
        records = [present.get(value) or ZoneRecord(text_of_value(change.type, value)) for value in change.after]
        if rrset is None:
            name = change.name.removesuffix(self._name).removesuffix(".") or "@"
            return self._zone.create_rrset(name=name, type=change.type, ttl=TTL_S, records=records).action
        if not records:
            return self._zone.delete_rrset(rrset).action
        return self._zone.set_rrset_records(rrset, records)

    def _start_ttl(self, change: RecordChange) -> Any:
        return self._zone.change_rrset_ttl(self._rrsets[change.name, change.type], TTL_S)

    def _run(self, start: Callable[[RecordChange], Any], changes: Sequence[RecordChange]) -> list[Failure]:
        """Starts one of Hetzner's asynchronous actions for each change, by calling ``start``. Waits for all
        actions, and returns the changes that have failed.
        """
        actions: dict[RecordChange, Any] = {}

        def start_one(change: RecordChange) -> None:
            with _zone_errors():
                actions[change] = start(change)

        failures = write_each(start_one, changes)
        deadline_s = time.monotonic() + ACTION_TIMEOUT_S
        for change, action in actions.items():
            if reason := self._wait_for(action, deadline_s):
                failures.append(Failure(change.name, change.type, reason))
        return failures

    def _wait_for(self, action: Any, deadline_s: float) -> str:
        """Polls one of Hetzner's actions until it ends or the deadline passes. Returns why it has failed, or an
        empty string if it has succeeded.
        """
        while action.status == "running":
            try:
                with _zone_errors():
                    action = self._client.actions.get_by_id(action.id)
            except (APIException, OSError) as exc:
                return reason_of(exc)
            if action.status == "running":
                if time.monotonic() >= deadline_s:
                    return f"Hetzner has not finished the change in {ACTION_TIMEOUT_S:g} s"
                time.sleep(POLL_INTERVAL_S)
        return "" if action.status == "success" else str(action.error["message"])

    def _records_by_value(self, rrset: Any) -> dict[str, Any]:
        return {value_of(rrset.type, record.value, self._name): record for record in rrset.records}


@contextmanager
def _zone_errors() -> Iterator[None]:
    """Turns those of Hetzner's errors that any further request would meet too, such as a refused token or a rate
    limit, into ZoneError.
    """
    try:
        yield
    except APIException as exc:
        if exc.code in _CODES_OF_ZONE_ERRORS:
            raise ZoneError(str(exc)) from exc
        raise
