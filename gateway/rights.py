"""Which role of the swarm's users a request needs. Callers on this host's sockets have no limits.

These rules keep users away from the host and its engine. What they may change in the swarm, and of whose, is
decided by the managers (``manager.access``).
"""

import re

from aiohttp import web

from pyswarm.common.errors import PermissionDenied
from pyswarm.common.types import User
from pyswarm.common.types.user import ROLES

#: The least role for each endpoint that is served here. A test fails while one is missing.
LEAST_ROLES = {
    **dict.fromkeys(
        (
            *("GET /_ping", "HEAD /_ping", "GET /version", "GET /info"),
            *("GET /services", "GET /services/{ref}", "GET /services/{ref}/logs"),
            *("GET /tasks", "GET /tasks/{ref}", "GET /tasks/{ref}/logs"),
            *("GET /nodes", "GET /nodes/{ref}"),
            *("GET /networks", "GET /networks/", "GET /networks/{ref}"),
            *("GET /secrets", "GET /secrets/{ref}", "GET /configs", "GET /configs/{ref}"),
            *("GET /pyswarm/services/{ref}/why", "GET /events"),
            *("GET /containers/{ref}/json", "GET /containers/{ref}/stats"),
        ),
        "viewer",
    ),
    **dict.fromkeys(
        (
            *("POST /services/create", "POST /services/{ref}/update", "DELETE /services/{ref}"),
            *("POST /networks/create", "DELETE /networks/{ref}"),
            *("POST /secrets/create", "POST /secrets/{ref}/update", "DELETE /secrets/{ref}"),
            *("POST /configs/create", "POST /configs/{ref}/update", "DELETE /configs/{ref}"),
            "POST /pyswarm/stacks/check",
            "GET /distribution/{image}/json",
            *("POST /containers/{ref}/exec", "POST /exec/{id}/start", "POST /exec/{id}/resize"),
            *("GET /exec/{id}/json", "POST /pyswarm/exec/{id}/kill"),
        ),
        "operator",
    ),
    **dict.fromkeys(
        (
            # The swarm itself, with its join tokens, and its hosts.
            *("GET /swarm", "POST /swarm/init", "POST /swarm/join", "POST /swarm/leave", "POST /swarm/update"),
            *("GET /swarm/unlockkey", "POST /swarm/unlock", "POST /pyswarm/swarm/advertise"),
            *("GET /pyswarm/swarm/backup", "POST /pyswarm/swarm/restore"),
            *("DELETE /nodes/{ref}", "POST /nodes/{ref}/update", "POST /pyswarm/nodes/{ref}/readmit"),
            *("GET /pyswarm/networks/check", "GET /pyswarm/networks/{ref}/map"),
            # Who may do what, and did.
            *(
                "GET /pyswarm/registries",
                "POST /pyswarm/registries/login",
                "DELETE /pyswarm/registries/{registry}",
            ),
            *("GET /pyswarm/audit", "GET /pyswarm/users", "POST /pyswarm/users/create"),
            *("POST /pyswarm/users/{name}/update", "DELETE /pyswarm/users/{name}"),
            *("GET /pyswarm/users/ca", "POST /pyswarm/users/ca/rotate"),
            # Containers, volumes and networks of the hosts' engines.
            *("GET /containers/json", "POST /containers/create", "POST /networks/prune"),
            *(f"GET /containers/{{ref}}/{what}" for what in ("top", "logs", "changes", "export")),
            *(f"{method} /containers/{{ref}}/archive" for method in ("HEAD", "GET", "PUT")),
            *("POST /containers/{ref}/attach", "POST /containers/{ref}/resize"),
            *("POST /networks/{ref}/connect", "POST /networks/{ref}/disconnect"),
            *("GET /volumes", "POST /volumes/create", "PUT /volumes/{ref}", "POST /volumes/prune"),
            *("GET /volumes/{ref}", "DELETE /volumes/{ref}"),
            *("POST /images/prune", "DELETE /images/{image}"),
            *("GET /pyswarm/images", "POST /pyswarm/images/prune", "POST /pyswarm/images/push"),
            *("GET /pyswarm/volumes", "POST /pyswarm/volumes/prune", "DELETE /pyswarm/volumes/{name}"),
            "POST /pyswarm/volumes/{name}/adopt",
        ),
        "admin",
    ),
}

#: Clients ask the engine which version an image's tag means before they create a service.
_OF_REGISTRY = re.compile(r"/distribution/(?!.*\.\.)(?:[\w.:@-]+/)+json$")
#: The user who sends a request; absent for a caller without limits.
USER = web.RequestKey[User]("user", User)


class RoleRefused(PermissionDenied):
    """The gateway itself refuses a request, so no manager has seen and audited it."""


def require_role(request: web.Request, endpoint: str) -> None:
    """Raises PermissionDenied unless the caller may use an endpoint, such as ``GET /services/{ref}``."""
    user = request.get(USER)
    if user is None:
        return
    least = LEAST_ROLES.get(endpoint, ROLES[-1])
    if ROLES.index(user.role) < ROLES.index(least):
        raise RoleRefused(f"user {user.name} has the role {user.role}, and this needs the role {least}")


def may_use_engine(request: web.Request) -> bool:
    """Whether the caller may use this host's engine, as that is like being root there."""
    user = request.get(USER)
    return user is None or user.role == "admin"


def require_engine_rights(request: web.Request) -> None:
    """Raises PermissionDenied unless the engine may answer a request."""
    user = request.get(USER)
    if user is None or may_use_engine(request):
        return
    if user.role == "operator" and request.method == "GET" and _OF_REGISTRY.search(request.rel_url.raw_path):
        return
    raise RoleRefused(
        f"user {user.name} has the role {user.role}: containers, images, volumes and all else of a host's engine "
        "need the role admin"
    )
