"""One request for a change: what is noted about it."""

import re
from typing import Any

import msgspec

from pyswarm.common.compatibility.formats import spec_part
from pyswarm.common.security.origin import Origin
from pyswarm.common.text import one_line
from pyswarm.common.types import ClusterEvent
from pyswarm.manager.access.users import check_change, require_caller
from pyswarm.manager.consensus.state import Stored, Transaction
from pyswarm.manager.consensus.state.entry import KINDS
from pyswarm.manager.consensus.state.naming import name_of

#: A method that changes something is called by a verb and a kind of object.
_METHOD = re.compile(r"([A-Z][a-z]+)([A-Z]\w*)")
#: Users know the cluster object as the swarm, and ask for the removal of several volumes at once.
_KINDS = {
    "cluster": "swarm",
    "volumes": "volume",
    "images": "image",
    "userca": "user-ca",
    "backupstore": "backup-store",
    "recoverykey": "recovery-key",
}
MAX_NAME_CHARS = 128


class _Named(msgspec.Struct):
    """The only part of a spec that is read here."""

    name: str = msgspec.field(name="Name", default="")


class AuditedRequest:
    """A call of ``method`` by ``origin``, which entered the swarm through ``manager``. Implements ``Behalf``."""

    def __init__(self, method: str, request: Any, origin: Origin, manager: str = "") -> None:
        verb, kind = _parts(method)
        self._action, self._kind = verb, kind
        self._request = request
        self._origin = origin
        self._manager = manager
        self.noted = False

    def admit(self, tx: Transaction) -> None:
        """Raises PermissionDenied for what the origin may not change."""
        caller = require_caller(tx.view, self._origin)
        if caller is not None and self._kind in KINDS:
            check_change(caller, tx, self._kind)

    def note(self, tx: Transaction) -> bytes:
        """The note of a change that is stored with it."""
        changed = _main_object(tx, self._kind)
        name, object_id = (name_of(changed), changed.id) if changed is not None else (self._named(), "")
        time_ns = round(tx.now.timestamp() * 10**9)
        return msgspec.msgpack.encode(self._event(time_ns, name, object_id, "ok"))

    def ended(self, time_ns: int, result: str) -> ClusterEvent:
        """What is noted about a request that stored nothing. ``result`` is ``ok`` or the code of an error."""
        return self._event(time_ns, self._named(), "", result)

    def _event(self, time_ns: int, name: str, object_id: str, result: str) -> ClusterEvent:
        event = ClusterEvent(
            type=_KINDS.get(self._kind, self._kind),
            action=self._action,
            id=object_id,
            time_ns=time_ns,
            attributes={"name": one_line(name, MAX_NAME_CHARS)},
        )
        return attributed(event, self._origin, self._manager, result)

    def _named(self) -> str:
        """The object's name as the request has it."""
        for field in ("ref", "name", "exec_id"):
            if given := getattr(self._request, field, ""):
                return str(given)
        try:
            return msgspec.msgpack.decode(spec_part(getattr(self._request, "spec", b"")), type=_Named).name
        except msgspec.MsgspecError:
            return ""


def attributed(event: ClusterEvent, origin: Origin, manager: str, result: str) -> ClusterEvent:
    """The event with who asked, from where, at which manager and with which result. Empty attributes are
    dropped."""
    found = {**event.attributes, "who": origin.who, "from": origin.source, "manager": manager, "result": result}
    return msgspec.structs.replace(event, attributes={key: value for key, value in found.items() if value})


def _parts(method: str) -> tuple[str, str]:
    found = _METHOD.fullmatch(method)
    return (found[1].lower(), found[2].lower()) if found else (method.lower(), "")


def _main_object(tx: Transaction, kind: str) -> Stored | None:
    """The object that the request is about: a service may also get a network, and gives back volumes."""
    old, new = next(tx.changed(kind), (None, None)) if kind in KINDS else (None, None)
    return new if new is not None else old
