"""Puts requests that the gateway itself refuses for a user's lack of rights into the audit trail, as no manager
records them otherwise.
"""

from aiohttp import web
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.errors import PermissionDenied, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import one_line
from pyswarm.common.types import ClusterEvent
from pyswarm.gateway import versions
from pyswarm.gateway.backend import BACKEND, Backend
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

log = get_logger("gateway")

#: The timeout for auditing a refusal. The client waits meanwhile, which also slows a flood of requests down.
_TIMEOUT_S = 3.0
_MAX_CHARS = 128
#: The type of an entry, by the first element of the path.
_TYPES = {
    **{
        f"{kind}s": kind
        for kind in ("config", "container", "image", "network", "node", "secret", "service", "stack", "task")
    },
    "exec": "exec",
    "registries": "registry",
    "swarm": "swarm",
    "users": "user",
    "volumes": "volume",
}
_ACTIONS = {"GET": "read", "HEAD": "read", "DELETE": "remove"}


def described(method: str, path: str) -> ClusterEvent:
    """Returns the audit trail's entry for a request, with the object's type and name and the action derived from
    ``method`` and ``path``.

    ``path`` has no version prefix. The body is not read, so a refused ``create`` has no name.
    """
    first, *rest = path.removeprefix("/pyswarm/").strip("/").split("/")
    action = _ACTIONS.get(method) or (rest.pop() if rest else first)
    name = rest[0] if rest and rest[0] != "json" else ""
    return ClusterEvent(
        type=_TYPES.get(first, "system"),
        action=one_line(action, _MAX_CHARS),
        id="",
        time_ns=0,
        attributes={"name": one_line(name, _MAX_CHARS), "request": one_line(f"{method} {path}", _MAX_CHARS)},
    )


async def audit_refusal(request: web.Request, result: str = PermissionDenied.code) -> None:
    """Has the leader add a refused request to the audit trail, even if the client disconnects meanwhile. If that
    fails, as without a leader, only a warning is logged.
    """
    backend = request.app[BACKEND]
    event = described(request.method, versions.split(request.rel_url.raw_path)[1])
    event = replace(event, attributes={**event.attributes, "result": result})
    await backend.to_the_end(_report(backend, event), "audit-refusal")


async def _report(backend: Backend, event: ClusterEvent) -> None:
    try:
        asked = pb.AuditRefusalRequest(event=encode_spec(event))
        await (await backend.control()).call(calls.AUDIT_REFUSAL, asked, timeout_s=_TIMEOUT_S)
    except PyswarmError as exc:
        log.warning("a refusal is not in the audit trail", request=event.attributes["request"], reason=str(exc))
