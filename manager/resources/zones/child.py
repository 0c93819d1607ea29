"""The process that reads and changes one zone with octoDNS, so that the manager never loads that library.

octoDNS's own planning is not used: it would delete every record that it is not told of.
"""

from collections.abc import Callable
from copy import deepcopy
from functools import cache, partial
from typing import Any

from octodns import idna
from octodns.provider.plan import Plan
from octodns.record import Create, Delete, Record, Update
from octodns.zone import Zone

from pyswarm.common.runtime.python_child import serve
from pyswarm.manager.resources.zones.protocol import (
    CHALLENGE_LABEL,
    CLOUDFLARE,
    HETZNER,
    TTL_S,
    Change,
    RecordSet,
    Reply,
    Request,
)

_TYPES = frozenset({"A", "AAAA", "ALIAS", "CNAME", "NS", "TXT"})
_TIMEOUT_S = 10


def handle(request: Request) -> Reply:
    """Does what the leader asks."""
    try:
        provider, zone = _provider(request), Zone(f"{request.zone}.", [])
        _skip_other_records(provider)
        provider.populate(zone, lenient=True)
        found = {(record.fqdn[:-1].lower(), record._type): record for record in zone.records}
        records = {key: _record_set(*key, record) for key, record in found.items()}
        if request.provider == CLOUDFLARE:
            nameservers = provider.zones.get(zone.name, {}).get("name_servers", ())
        else:
            nameservers = records[request.zone, "NS"].values if (request.zone, "NS") in records else ()
        # Providers take a missing zone for an empty one, and would create it.
        if not nameservers:
            return Reply(error="the provider has no such zone, or hides it from these credentials")
        for change in request.changes:
            present = records.get((change.name, change.type))
            if (present.values if present is not None else ()) != change.before:
                return Reply(error=f"the records of {change.name} were changed by somebody else at the same time")
        if changes := [_change(zone, found.get((each.name, each.type)), each) for each in request.changes]:
            provider.apply(Plan(zone, zone, changes, exists=True))
        return Reply(tuple(records.values()), tuple(nameservers))
    except Exception as exc:  # noqa: BLE001 - the providers' errors have no common base
        return Reply(error=(str(exc) or type(exc).__name__).replace(request.credentials.secret, "***"))


def _skip_other_records(provider: Any) -> None:
    """One record that octoDNS cannot parse, such as a TXT record that is not UTF-8, would fail the whole zone."""

    def matters(record: Any) -> bool:
        name, kind = (record["name"], record["type"]) if isinstance(record, dict) else (record.name, record._type)
        return kind in _TYPES and (kind != "TXT" or name.lower().startswith(CHALLENGE_LABEL))

    read = provider.zone_records
    provider.zone_records = lambda *args, **kwargs: list(filter(matters, read(*args, **kwargs)))
    # So would a name in Punycode that IDNA 2008 forbids, such as an emoji. Nothing here needs it decoded.
    idna.decode = str


def _record_set(name: str, kind: str, record: Any) -> RecordSet:
    values = [str(value) for value in (record.values if hasattr(record, "values") else [record.value])]
    if kind != "TXT":
        values = [value.lower().removesuffix(".") for value in values]
    return RecordSet(name, kind, tuple(sorted(values)), record.ttl)


def _change(zone: Any, present: Any, change: Change) -> Any:
    if not change.after:
        return Delete(present)
    # The provider's own settings stay, such as Cloudflare's "proxied", except for its automatic TTL.
    settings = deepcopy(present.octodns) if present is not None else {}
    settings.get("cloudflare", {}).pop("auto-ttl", None)
    data = {"type": change.type, "ttl": TTL_S, "values": list(change.after), "octodns": settings}
    new = Record.new(zone, zone.hostname_from_fqdn(f"{change.name}."), data, lenient=True)
    return Create(new) if present is None else Update(present, new)


def _provider(request: Request) -> Any:
    """Imports only the provider that is needed."""
    credentials = request.credentials
    if request.provider == CLOUDFLARE:
        from octodns_cloudflare import CloudflareProvider

        # Page rules would need another permission, and a retry would sleep for five minutes.
        options = {"pagerules": False, "retry_count": 0, "min_ttl": TTL_S, "timeout": _TIMEOUT_S}
        api = {"api_url": request.server} if request.server else {}
        return CloudflareProvider(request.provider, token=credentials.secret, **options, **api)
    if request.provider == HETZNER:
        return _hetzner(request)
    from octodns_bind import Rfc2136Provider

    return Rfc2136Provider(
        request.provider,
        request.server,
        port=request.port,
        timeout=_TIMEOUT_S,
        key_name=credentials.key_name,
        key_secret=credentials.secret,
        key_algorithm=credentials.algorithm,
    )


def _hetzner(request: Request) -> Any:
    from hcloud import Client
    from octodns_hetzner import HetznerProvider

    token = request.credentials.secret
    provider = HetznerProvider(request.provider, token, backend="hcloud")
    api: dict[str, Any] = {"api_endpoint": request.server} if request.server else {}
    zones = provider._client._zones = Client(token, timeout=_TIMEOUT_S, poll_interval=0.25, **api).zones
    # The provider's own methods take a failed read for an empty zone, and read the zone again for each change.
    zone = provider._client._get_zone_by_id_or_name = cache(zones.get)
    rrsets = cache(lambda zone_id: zone(zone_id).get_rrset_all())
    provider._client._get_rrsets = lambda found: rrsets(found.id)
    for method in ("create_rrset", "set_rrset_records", "change_rrset_ttl", "delete_rrset"):
        setattr(zones, method, partial(_finish_action, getattr(zones, method)))
    return provider


def _finish_action(start: Callable[..., Any], *args: Any, **kwargs: Any) -> None:
    """Hetzner answers a change with an action that may still fail, which its provider does not wait for."""
    answer = start(*args, **kwargs)
    getattr(answer, "action", answer).wait_until_finished()


if __name__ == "__main__":
    serve(Request, handle)
