"""Authorises requests for changes, and records them with their results in the audit trail."""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from msgspec.structs import replace

from pyswarm.common.errors import OutcomeUnknown, PermissionDenied, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.security.tls import peer_identity
from pyswarm.common.types import ClusterEvent
from pyswarm.manager.access.audit.request import AuditedRequest, attributed
from pyswarm.manager.access.audit.trail import AuditTrail
from pyswarm.manager.access.users import require_caller, require_role
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.requester import acting_for

T = TypeVar("T")


class Auditor:
    """Runs requests for changes on the leader: checks the caller's role, and records the result in the audit
    trail.

    ``node_id`` is this manager's node.
    """

    def __init__(self, trail: AuditTrail, store: Store, node_id: str, clock: Clock) -> None:
        self._trail = trail
        self._store = store
        self._node_id = node_id
        self._clock = clock

    async def run(
        self,
        method: str,
        request: Any,
        context: Any,
        act: Callable[[], Awaitable[T]],
        *,
        entered: str,
        role: str = "admin",
        permission: str = "",
    ) -> T:
        """Authorises a request for the gRPC method ``method``, awaits ``act``, which carries the request out, and
        records the result in the audit trail. Returns or raises what ``act`` does. Errors that can be retried,
        that leave the outcome unknown, or that are no PyswarmError are not recorded. Neither is an update with an
        equal spec.

        ``entered`` is the node ID of the manager that forwarded the request, or empty if it was not forwarded. A
        user needs ``role``, and also ``permission`` if that is given; an admin needs neither. Raises
        PermissionDenied otherwise.
        """
        view = self._store.view
        origin = self._origin(context)
        audited = AuditedRequest(method, request, origin, view.nodes.display_name(entered or self._node_id))
        try:
            caller = require_caller(view, origin)
            if caller is not None:
                require_role(caller, role, permission)
            with acting_for(audited):
                reply = await act()
        except PyswarmError as exc:
            # A request that can be retried was not refused. If a request's outcome is unknown, its note was stored
            # if its change was.
            if not (exc.retryable or isinstance(exc, OutcomeUnknown)):
                self._trail.add(audited.ended(self._now_ns(), exc.code))
            raise
        if not (audited.noted or audited.is_update):
            self._trail.add(audited.ended(self._now_ns(), "ok"))
        return reply

    def refused(self, event: ClusterEvent, context: Any, *, entered: str) -> None:
        """Records in the audit trail a request that a manager's gateway, the process that serves Docker's HTTP
        API, has refused.

        ``event`` describes the request. ``entered`` is the node ID of the manager that forwarded the event, or
        empty if it was not forwarded.
        """
        manager = self._store.view.nodes.display_name(entered or self._node_id)
        event = replace(event, time_ns=self._now_ns())
        result = event.attributes.get("result", PermissionDenied.code)
        self._trail.add(attributed(event, self._origin(context), manager, result))

    def _origin(self, context: Any) -> Origin:
        """Returns who sent the current request. If the request names nobody, that is the calling node."""
        return ORIGIN.get() or Origin(
            f"node {self._store.view.nodes.display_name(peer_identity(context).node_id)}"
        )

    def _now_ns(self) -> int:
        return round(self._clock.now() * 10**9)
