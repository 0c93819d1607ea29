"""Describes what a request has changed in a stored object, without any value that may be secret. The audit trail
and the timeline show these descriptions. Pure.
"""

from collections.abc import Iterator, Sequence

import msgspec

from pyswarm.common.causes import UpdateCause
from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.services.spec_changes import (
    SpecChange,
    changed_names,
    first_settings,
    setting_name,
    spec_changes,
)
from pyswarm.common.text import one_line
from pyswarm.common.types import Cluster, Config, Network, Node, Object, Secret, Service, Volume
from pyswarm.common.volumes.settings import SETTINGS
from pyswarm.manager.consensus.state import Stored, Transaction
from pyswarm.manager.consensus.state.entry import KINDS

MAX_CHANGES_CHARS = 400
#: The settings of a node whose values are told.
_NODE_CHOICES = ("availability", "role")
#: The fields that only group settings.
_GROUPS = ("pyswarm", "https", "raft", "ca", "policy")
#: The options that are not named after their fields.
_OPTIONS = {setting.field: setting.name for setting in SETTINGS} | {
    "heartbeat_period_ns": "dispatcher-heartbeat", "node_cert_expiry_ns": "cert-expiry", "allowed": "allow",
    "nodes": "allow-on", "auto_lock_managers": "autolock", "keep_old_snapshots": "max-snapshots",
    "trusted_proxies": "trusted-proxy", "external_cas": "external-ca", "is_synchronous": "standby",
    "backups_off": "backup-every",
}  # fmt: skip


def main_change(tx: Transaction, kind: str) -> tuple[Stored | None, Stored | None]:
    """Returns (old, new) for the object of ``kind`` that the transaction is about, or two Nones if it has none.

    That is the first changed object, except that the versions of a removed secret or config do not count.
    """
    changed = list(tx.changed(kind)) if kind in KINDS else []
    for old, new in changed:
        if isinstance(old, Secret | Config) and new is None and old.id == file_of(old.id):
            return old, None
    return changed[0] if changed else (None, None)


def changes_of(old: Stored | None, new: Stored | None) -> list[SpecChange]:
    """Returns what differs between two states of an object. ``old`` is None for a creation, and ``new`` for a
    removal. The list is empty for a removal, and for the kinds of objects that have no settings.
    """
    if isinstance(new, Service):
        return list(_service_changes(old, new)) if isinstance(old, Service) else first_settings(new.spec)
    if old is None:
        return [SpecChange("content")] if isinstance(new, Secret | Config) and new.number > 1 else []
    if isinstance(old, Cluster) and isinstance(new, Cluster):
        return [*_differing_settings(old.spec, new.spec), *_rotated_keys(old, new)]
    if isinstance(old, Volume) and isinstance(new, Volume):
        return list(dict.fromkeys(_differing_settings(old.settings, new.settings)))
    if isinstance(old, Node | Network | Secret | Config) and isinstance(new, type(old)):
        return list(_differing_settings(old.spec, new.spec))
    return []


def in_words(changes: Sequence[SpecChange]) -> str:
    """Returns the changes as one line of limited length, such as ``replicas 1 -> 3; env +DEBUG, PORT``."""
    text = one_line("; ".join(map(str, changes)), MAX_CHANGES_CHARS + 1)
    return text if len(text) <= MAX_CHANGES_CHARS else f"{text[: MAX_CHANGES_CHARS - 3]}..."


def _service_changes(old: Service, new: Service) -> Iterator[SpecChange]:
    """Yields the changes of a service's spec, and the effects that a request can have even with an equal spec."""
    before, after = old.update_status, new.update_status
    if after is not None and after != before and after.facts.cause is UpdateCause.REQUESTED:
        yield SpecChange("rollback")
    differences = spec_changes(old.spec, new.spec)
    yield from differences
    if (old.stopped is None) != (new.stopped is None):
        yield SpecChange("started" if new.stopped is None else "stopped")
    if old.pull_auth.value != new.pull_auth.value:
        yield SpecChange("registry credentials")
    if differences:
        return
    if old.job_status and new.job_status and old.job_status.job_iteration != new.job_status.job_iteration:
        yield SpecChange("new run")
    if old.canaries is not None and new.canaries is None:
        yield SpecChange("promoted")
    elif before is not None and before.state.endswith("paused") and (after is None or after.state != before.state):
        yield SpecChange("update resumed")


def _differing_settings(old: Object, new: Object) -> Iterator[SpecChange]:
    for field in msgspec.structs.fields(old):
        before, after = getattr(old, field.name), getattr(new, field.name)
        if before == after:
            continue
        if field.name in _GROUPS:
            yield from _differing_settings(before, after)
        elif field.name == "labels":
            yield SpecChange("labels", changed_names(before, after))
        else:
            name = _OPTIONS.get(field.name) or setting_name(field.name)
            yield SpecChange(name, f"{before} -> {after}" if field.name in _NODE_CHOICES else "")


def _rotated_keys(old: Cluster, new: Cluster) -> Iterator[SpecChange]:
    if old.join_tokens != new.join_tokens:
        yield SpecChange("join tokens")
    if old.unlock_key != new.unlock_key:
        yield SpecChange("unlock key")
    if old.root_rotation != new.root_rotation:
        yield SpecChange("root CA")
