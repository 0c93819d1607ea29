"""Checks one request against its caller's rights, and builds the request's entry for the audit trail."""

import re
from typing import Any

import msgspec

from pyswarm.common.compatibility.formats import spec_part
from pyswarm.common.security.origin import Origin
from pyswarm.common.text import one_line
from pyswarm.common.types import ClusterEvent
from pyswarm.manager.access.audit.changes import changes_of, in_words, main_change
from pyswarm.manager.access.users import check_change, require_caller
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.entry import KINDS
from pyswarm.manager.consensus.state.naming import name_of

#: Splits the name of a method that changes something, such as ``CreateService``, into its verb and its kind of
#: object.
_METHOD = re.compile(r"([A-Z][a-z]+)([A-Z]\w*)")
#: The kinds of object that the trail spells differently from the methods. Users know the cluster object as the
#: swarm, and some methods have a plural in their name.
_KINDS = {
    "cluster": "swarm",
    "volumes": "volume",
    "images": "image",
    "userca": "user-ca",
    "backupstore": "backup-store",
    "readonlybackupstore": "backup-store",
    "recoverykey": "recovery-key",
    "knownrecoverykey": "recovery-key",
}
#: The kinds of object whose records can change although an update has an equal spec. ``changes_of`` describes each
#: effect of such an update.
_DESCRIBED_KINDS = ("service", "secret", "config")
MAX_NAME_CHARS = 128


class _SpecName(msgspec.Struct):
    """The name in the spec of a service, network or other object. Decoding a request's spec into this type skips
    all other fields.
    """

    name: str = msgspec.field(name="Name", default="")


class AuditedRequest:
    """One audited call of the managers' gRPC service Control. The swarm's state store asks this object whether a
    transaction is allowed, and for the audit entry to store with the transaction (the interface ``Requester``).

    ``origin`` is the caller, and ``manager`` is the name of the manager at which the call has entered the swarm.
    """

    def __init__(self, method: str, request: Any, origin: Origin, manager: str = "") -> None:
        verb, kind = _verb_and_kind(method)
        self._action, self._kind = verb, kind
        self._request = request
        self._origin = origin
        self._manager = manager
        self.noted = False

    def admit(self, tx: Transaction) -> None:
        """Raises an error, usually PermissionDenied, if the calling user is no longer valid or may not make the
        transaction's changes.

        Only objects of the kind in the method's name are checked: for ``CreateService``, the services. A caller
        who is no user, such as a caller on a host's socket, always passes.
        """
        caller = require_caller(tx.view, self._origin)
        if caller is not None and self._kind in KINDS:
            check_change(caller, tx, self._kind)

    @property
    def is_update(self) -> bool:
        """Whether the request updates an object. An update that stores nothing has changed nothing."""
        return self._action == "update"

    def note(self, tx: Transaction) -> bytes | None:
        """Returns the encoded audit event that is stored in the same log entry as the transaction. Returns None
        for an update with an equal spec.
        """
        old, new = main_change(tx, self._kind)
        changes = in_words(changes_of(old, new))
        if self.is_update and self._kind in _DESCRIBED_KINDS and not changes:
            return None
        changed = new or old
        name, object_id = (name_of(changed), changed.id) if changed is not None else (self._name_in_request(), "")
        time_ns = round(tx.now.timestamp() * 10**9)
        return msgspec.msgpack.encode(self._event(time_ns, name, object_id, "ok", changes))

    def ended(self, time_ns: int, result: str) -> ClusterEvent:
        """Returns the audit event for a request that failed or stored nothing. ``result`` is ``ok`` or the code of
        an error.
        """
        return self._event(time_ns, self._name_in_request(), "", result)

    def _event(self, time_ns: int, name: str, object_id: str, result: str, changes: str = "") -> ClusterEvent:
        event = ClusterEvent(
            type=_KINDS.get(self._kind, self._kind),
            action=self._action,
            id=object_id,
            time_ns=time_ns,
            attributes={"name": one_line(name, MAX_NAME_CHARS), "changes": changes},
        )
        return attributed(event, self._origin, self._manager, result)

    def _name_in_request(self) -> str:
        """Returns the request's field ``ref``, ``name`` or ``exec_id``, or else the name in the request's spec.
        Returns an empty string if the request has none of these.
        """
        for field in ("ref", "name", "exec_id"):
            if given := getattr(self._request, field, ""):
                return str(given)
        try:
            return msgspec.msgpack.decode(spec_part(getattr(self._request, "spec", b"")), type=_SpecName).name
        except msgspec.MsgspecError:
            return ""


def attributed(event: ClusterEvent, origin: Origin, manager: str, result: str) -> ClusterEvent:
    """Returns the event with attributes for who asked, from where, at which manager and with which result. Empty
    attributes are dropped.
    """
    found = {**event.attributes, "who": origin.who, "from": origin.source, "manager": manager, "result": result}
    return msgspec.structs.replace(event, attributes={key: value for key, value in found.items() if value})


def _verb_and_kind(method: str) -> tuple[str, str]:
    """Splits a gRPC method's name into its verb and its kind of object, both in lower case: ``CreateService``
    gives ``("create", "service")``. The kind is empty for a name of one word.
    """
    found = _METHOD.fullmatch(method)
    return (found[1].lower(), found[2].lower()) if found else (method.lower(), "")
