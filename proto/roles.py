"""The table of which nodes may call which gRPC methods on a manager's main port, and the interceptor that enforces
it.

- The caller must have a certificate of this cluster, and must not have been removed from it. Once the caller is
  removed, an open stream ends when its handler yields the next message; in a stream of multiplexed calls, each
  further call is refused.
- A method that is not in ``ROLES`` is refused.
- Both the role in the caller's certificate and its role in the swarm's state must allow the method. A demoted
  manager keeps its certificate for a while, but not its rights.
- A caller that is not in this manager's copy of the state may use only Raft's methods and the methods that are
  open to workers. Any further check of such a caller is up to the method.
- While this manager may have missed a node's removal, because it is replaying its Raft log or hears no leader, it
  serves only its own host. Raft and the leader's services Dispatcher, SynchronousVolumes, LogBroker and
  NodeQueries are exempt, and etcd's methods need only the replayed log.

The rights of users are checked elsewhere, for example in ``gateway/auth/rights.py``, by the roles in
``proto/control/calls.py``, and in ``manager.access.users``.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

import grpc
import grpc.aio

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import NodeRemoved, PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.security.tls import PeerIdentity, peer_identity
from pyswarm.proto.control.calls import CALLS
from pyswarm.proto.errors import abort_with, role_refusal
from pyswarm.proto.intercept import Check, behind

_MANAGERS = frozenset({"manager"})
_ALL = frozenset({"manager", "worker"})

#: Every method served on the cluster's port, with the roles that may call it. Methods not listed are refused.
ROLES: dict[str, frozenset[str]] = {
    **{call.path: _MANAGERS for call in CALLS},
    "/pyswarm.v1.Control/Session": _MANAGERS,
    "/pyswarm.v1.Dispatcher/Session": _ALL,
    "/pyswarm.v1.Dispatcher/Heartbeat": _ALL,
    "/pyswarm.v1.Dispatcher/Assignments": _ALL,
    "/pyswarm.v1.Dispatcher/UpdateTaskStatus": _ALL,
    "/pyswarm.v1.Dispatcher/Applied": _ALL,
    "/pyswarm.v1.Dispatcher/Attach": _ALL,
    "/pyswarm.v1.Dispatcher/Leave": _ALL,
    "/pyswarm.v1.Dispatcher/Refused": _ALL,
    "/pyswarm.v1.SynchronousVolumes/Report": _ALL,
    "/pyswarm.v1.SynchronousVolumes/Fence": _ALL,
    "/pyswarm.v1.Logs/Read": _MANAGERS,
    "/pyswarm.v1.LogBroker/Listen": _ALL,
    "/pyswarm.v1.LogBroker/Publish": _ALL,
    "/pyswarm.v1.NodeQueries/Listen": _ALL,
    "/pyswarm.v1.NodeQueries/Answer": _ALL,
    "/pyswarm.v1.EngineLinks/Listen": _ALL,
    "/pyswarm.v1.EngineLinks/Carry": _ALL,
    "/pyswarm.v1.Images/Describe": _ALL,
    "/pyswarm.v1.Images/Key": _ALL,
    "/pyswarm.v1.Images/Read": _ALL,
    "/pyswarm.v1.Images/Give": _ALL,
    "/pyswarm.v1.Images/Needed": _ALL,
    "/pyswarm.v1.Events/Watch": _MANAGERS,
    "/pyswarm.v1.Backups/Read": _MANAGERS,
    "/pyswarm.v1.CA/Renew": _ALL,
    "/pyswarm.v1.Raft/Stream": _MANAGERS,
    "/pyswarm.v1.Raft/Join": _MANAGERS,
    "/pyswarm.v1.Raft/Leave": _MANAGERS,
    # These methods of etcd's own protocol relay the overlay's map to workers (``overlay.etcd.relay``).
    "/etcdserverpb.KV/Range": _ALL,
    "/etcdserverpb.Watch/Watch": _ALL,
}

#: The beginning of the error for a caller whose node this manager's store does not have. It is the same in every
#: release.
_UNKNOWN_CALLER = "this manager does not know node"
#: The methods that a manager serves to managers that it does not know. Its store may be behind, and catches up by
#: Raft.
_OF_UNKNOWN_MANAGERS = frozenset({"/pyswarm.v1.Raft/Stream", "/pyswarm.v1.Raft/Join", "/pyswarm.v1.Raft/Leave"})
#: The services that stay open while this manager may have missed a removal. Raft keeps its own list of members,
#: and is needed to elect a leader. The other services are provided only by the leader.
_ALWAYS_OPEN = tuple(
    f"/pyswarm.v1.{service}/"
    for service in ("Raft", "Dispatcher", "SynchronousVolumes", "LogBroker", "NodeQueries")
)
#: The prefix of etcd's methods, which are served without a Raft leader because networks must not depend on that
#: leader. etcd has its own quorum, which a manager that is cut off lacks.
_ETCD = "/etcdserverpb."
#: How long a node's call waits for a leader, so that an election does not fail it. It waits longer by as much as
#: the election timeout is lengthened.
LEADER_TIMEOUT_S = 5.0
_POLL_S = 0.05


class LogProgress(Protocol):
    """Tells how up to date a manager's copy of the swarm's state is, and so whether the manager may have missed
    the removal of a node.
    """

    @property
    def node_id(self) -> str:
        """The ID of the manager's own node."""

    @property
    def has_replayed(self) -> bool:
        """Whether the manager has replayed its Raft log since its start. Until then, it has only the swarm's state
        of the last snapshot.
        """

    @property
    def hears_leader(self) -> bool:
        """Whether the manager is in contact with a leader. If it is not, the other managers may have made changes
        without it.
        """

    @property
    def timeout_extension_s(self) -> float:
        """How much longer than usual an election may take now, because leaders have stalled."""


if TYPE_CHECKING:
    _Interceptor = grpc.aio.ServerInterceptor[Any, Any]
else:  # generic only in the type stubs
    _Interceptor = grpc.aio.ServerInterceptor


#: The method whose stream carries multiplexed calls. Each of those calls is checked separately, and gets its own
#: refusal.
_CALLS = "/pyswarm.v1.Control/Session"


class RoleInterceptor(_Interceptor):
    """A gRPC interceptor that refuses a call unless the caller's certificate is from this cluster, its node was
    not removed, and its role may call the method.

    - ``is_removed`` tells whether a node was removed from the cluster while its certificate is still valid.
    - ``leads`` tells whether this manager is the leader. Only the leader's refusal makes a removed node give up
      its tasks.
    - ``role_of`` returns a node's present role, or None if the node is unknown.
    - ``guard`` gets the method and metadata of each call from this cluster first, and may refuse it with its own
      PyswarmError.
    - ``progress`` tells whether this manager may have missed a removal, in which case most methods are served only
      to its own host.
    """

    def __init__(
        self,
        cluster_id: str,
        is_removed: Callable[[str], bool],
        role_of: Callable[[str], str | None] = lambda _node_id: "manager",
        guard: Callable[[str, Mapping[str, str]], None] = lambda _method, _metadata: None,
        leads: Callable[[], bool] = lambda: False,
        progress: LogProgress | None = None,
        clock: Clock | None = None,
    ) -> None:
        self._cluster_id = cluster_id
        self._is_removed = is_removed
        self._role_of = role_of
        self._guard = guard
        self._leads = leads
        self._progress = progress
        self._clock = clock or SystemClock()

    def check(self, method: str, peer: PeerIdentity, metadata: Mapping[str, str]) -> None:
        """Raises an error unless ``peer`` may call ``method`` now: PermissionDenied, the error of the
        constructor's callback ``guard``, or Unavailable while this manager cannot tell whether the peer is a
        member of the swarm.

        It is also used for each call within a multiplexed stream (``proto.multiplex``).
        """
        if peer.cluster_id != self._cluster_id:
            raise PermissionDenied("the certificate is of another swarm")
        self._guard(method, metadata)
        self._require_member(peer)
        known_as = self._known_role(peer)
        for role in (peer.role, known_as or peer.role):
            if role not in ROLES.get(method, frozenset()):
                raise role_refusal(role, method.rpartition("/")[2])
        if known_as is None and ROLES[method] == _MANAGERS and method not in _OF_UNKNOWN_MANAGERS:
            raise Unavailable(f"{_UNKNOWN_CALLER} {peer.node_id} yet, or no longer", ErrorCause.UNKNOWN_CALLER)
        if self._may_be_removed(method, peer):
            raise Unavailable(
                f"{_UNKNOWN_CALLER} {peer.node_id} to be a member until it has heard from a leader",
                ErrorCause.UNKNOWN_CALLER,
            )

    def _known_role(self, peer: PeerIdentity) -> str | None:
        """Returns the caller's role in this manager's store, or None if the store cannot tell.

        A manager that replays its log passes through the time before its own promotion and those of other
        managers. It then trusts only its own host's certificate.
        """
        progress, stored = self._progress, self._role_of(peer.node_id)
        if progress is None or progress.has_replayed or stored != "worker":
            return stored
        return peer.role if peer.node_id == progress.node_id else None

    def _may_be_removed(self, method: str, peer: PeerIdentity) -> bool:
        """Returns whether a call must be refused for now, because this manager's copy of the swarm's state may be
        too old to show that the calling node was removed.
        """
        progress = self._progress
        if progress is None or peer.node_id == progress.node_id or method.startswith(_ALWAYS_OPEN):
            return False
        return not (progress.has_replayed and (progress.hears_leader or method.startswith(_ETCD)))

    async def _await_leader(self, method: str, peer: PeerIdentity) -> None:
        """Waits up to ``LEADER_TIMEOUT_S`` until this manager is up to date enough to judge the caller, so that an
        election does not fail the call.

        Calls of methods that only managers may use, and of etcd's methods, do not wait, as their callers try
        another manager.
        """
        if self._progress is None or ROLES.get(method) != _ALL or method.startswith(_ETCD):
            return
        until_s = self._clock.monotonic() + LEADER_TIMEOUT_S + self._progress.timeout_extension_s
        while self._may_be_removed(method, peer) and self._clock.monotonic() < until_s:
            await self._clock.sleep(_POLL_S)

    def _require_member(self, peer: PeerIdentity) -> None:
        if self._is_removed(peer.node_id):
            text = f"node {peer.node_id} was removed from the swarm"
            raise NodeRemoved(text) if self._leads() else PermissionDenied(text)

    async def _still_member(self, peer: PeerIdentity, context: "grpc.aio.ServicerContext[Any, Any]") -> None:
        try:
            self._require_member(peer)
        except PyswarmError as exc:
            await abort_with(context, exc)

    async def _admit(
        self, method: str, _request: Any, context: "grpc.aio.ServicerContext[Any, Any]"
    ) -> Check | None:
        try:
            metadata: Any = dict(context.invocation_metadata() or ())
            peer = peer_identity(context)
            await self._await_leader(method, peer)
            self.check(method, peer, metadata)
        except PyswarmError as exc:
            await abort_with(context, exc)
        # The caller of a stream may be removed while it is open.
        return None if method == _CALLS else partial(self._still_member, peer, context)

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Returns the method's handler with the check of the caller in front of it. The check runs within the
        handler, as only there is the caller's certificate known.
        """
        handler = await continuation(handler_call_details)
        if handler is None:
            return None
        return behind(partial(self._admit, handler_call_details.method), handler)
