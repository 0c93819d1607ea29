"""The process that reads and changes one zone, so that the manager never loads a provider's library.

These rules hold for every provider:

- The process reads the zone first, and changes a record set only if it still has the values that the leader has
  read.
- Changes that remove a value begin first, as the value may be the address of a dead host.
- If a record set loses some of its values and gains others, the removal is a change of its own. So a quota that
  refuses the new values does not keep the old ones. A set that loses all its values gets the new ones in the same
  change.
- A change that fails does not stop the changes of other record sets, unless its error concerns the whole zone, as
  a rate limit does.
"""

from collections.abc import Sequence
from importlib import import_module

from msgspec.structs import replace

from pyswarm.common.runtime.python_child import serve
from pyswarm.common.text import one_line
from pyswarm.manager.resources.zones.protocol import Failure, RecordChange, RecordSet, ZoneReply, ZoneRequest
from pyswarm.manager.resources.zones.providers.interface import Provider, reason_of

_MAX_REASON_CHARS = 300


def handle(request: ZoneRequest) -> ZoneReply:
    """Reads a DNS zone at its provider, and makes the request's changes. Returns the zone as it was read and the
    changes that have failed, or else an error for the whole zone. Where an error's text has the API token or the
    TSIG key's secret, that is masked.
    """

    def presentable(reason: str) -> str:
        return one_line(reason.replace(request.credentials.secret, "***"), _MAX_REASON_CHARS)

    try:
        module = import_module(f"pyswarm.manager.resources.zones.providers.{request.provider}")
        provider: Provider = module.connect(request)
        zone = provider.read()
        failures = apply_changes(provider, zone.records, request.changes)
    except Exception as exc:  # noqa: BLE001 - the errors of the providers' libraries have no common base
        return ZoneReply(error=presentable(reason_of(exc)))
    shown = tuple(replace(failure, reason=presentable(failure.reason)) for failure in failures)
    return ZoneReply(zone.records, zone.nameservers, shown)


def apply_changes(
    provider: Provider, records: Sequence[RecordSet], changes: Sequence[RecordChange]
) -> list[Failure]:
    """Makes the changes to a DNS zone at its provider, and returns those that have failed. ``records`` are the
    zone's records as just read. A change fails without being sent if they no longer have the values that it
    expects. Changes that remove a value begin first.
    """
    present = {(record.name, record.type): record.values for record in records}
    failures: list[Failure] = []
    removals: list[RecordChange] = []
    others: list[RecordChange] = []
    after_removals: list[RecordChange] = []
    for change in changes:
        kept = tuple(value for value in change.before if value in change.after)
        if present.get((change.name, change.type), ()) != change.before:
            failures.append(Failure(change.name, change.type, "somebody else changed them at the same time"))
        elif kept == change.before:
            others.append(change)
        elif kept and kept != change.after:
            removals.append(replace(change, after=kept))
            after_removals.append(replace(change, before=kept))
        else:
            removals.append(change)
    # No visitor is sent to a name that loses all of its records, so such a name can wait for those in use.
    removals.sort(key=lambda change: not change.after)
    failures += provider.write([*removals, *others])
    failed = {(failure.name, failure.type) for failure in failures}
    failures += provider.write([change for change in after_removals if (change.name, change.type) not in failed])
    return failures


if __name__ == "__main__":
    serve(ZoneRequest, handle)
