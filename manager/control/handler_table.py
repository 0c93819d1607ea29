"""The table that says which method handles each call of the managers' gRPC service Control. The decorator
``handles`` fills it.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple

from pyswarm.proto.control.calls import Call, Reply, Request

#: The part of a caller's time limit that is reserved for the commit itself.
COMMIT_RESERVE_S = 1.0


class HandlerContext(NamedTuple):
    """What the handler of a gRPC call knows besides the request: how long the caller waits, through which manager
    the call came, and gRPC's own context.
    """

    #: How long the caller waits.
    timeout_s: float
    #: The node of the manager that forwarded the call; empty if none did.
    forwarded_by: str
    #: The node of the manager at which the call has entered the swarm.
    entry_node_id: str
    grpc: Any


_Method = Callable[[Any, Request, HandlerContext], Awaitable[Reply]]


@dataclass(frozen=True)
class Handler(Generic[Request, Reply]):
    """The method that handles one call, and the rule for where it runs.

    The method runs on the leader, unless ``local`` returns true for the request. Then it runs on the manager that
    received the call, and is not audited.
    """

    method: _Method[Request, Reply]
    local: Callable[[Request], bool]

    def owner_among(self, controls: Iterable[object]) -> object:
        """Returns the one object among ``controls`` whose class defines this handler's method."""
        (owner,) = (control for control in controls if self.method in vars(type(control)).values())
        return owner


HANDLERS: dict[Call[Any, Any], Handler[Any, Any]] = {}


def handles(
    call: Call[Request, Reply], local: Callable[[Request], bool] = lambda _request: False
) -> Callable[[_Method[Request, Reply]], _Method[Request, Reply]]:
    """Returns a decorator that registers a method as the handler of ``call``. The type checker compares the
    method's request and reply types with the call's.

    ``local`` says which requests any manager answers itself, instead of forwarding them to the leader.
    """

    def register(method: _Method[Request, Reply]) -> _Method[Request, Reply]:
        HANDLERS[call] = Handler(method, local)
        return method

    return register
