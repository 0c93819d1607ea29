"""Handlers for the changes that the dashboard's page can make to services, nodes and volumes.

The page never sends an object's whole ``Spec``: it could then change anything, and JavaScript would round large
numbers in the spec.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.conflicts import retry_on_conflict
from pyswarm.cli.commands.node.update import change_node
from pyswarm.cli.commands.service.commands import scale_service
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.shared.errors import UsageError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import NodeSpec, Service


def scale(request: PageRequest) -> Any:
    """Sets a service's replicas to the body's ``Replicas``, as ``service scale`` does."""
    replicas = request.json().get("Replicas")
    if type(replicas) is not int or replicas < 0:
        raise UsageError("replicas must be a whole number, 0 or more")
    return _update_service(request, lambda client, service: scale_service(client, service, replicas))


def restart(request: PageRequest) -> Any:
    """Replaces a service's tasks in a rolling update, as ``service update --force`` does."""

    def force(client: Client, service: Service) -> Any:
        service["Spec"]["TaskTemplate"]["ForceUpdate"] += 1
        query = {"version": str(service["Version"]["Index"]), "registryAuthFrom": "spec", "resolveImage": "0"}
        return client.post(f"/services/{service['ID']}/update", service["Spec"], **query)

    return _update_service(request, force)


def _update_service(request: PageRequest, update: Callable[[Client, Service], Any]) -> Any:
    """Reads the service that the request's URL path names, calls ``update`` with it, and returns the result.
    Repeats both, a few times at most, if the service was changed in between.
    """
    with request.swarm.client() as client:
        return retry_on_conflict(lambda: update(client, client.one("services", request.params["ref"])))


def roll_back(request: PageRequest) -> Any:
    """Rolls a service back to its previous spec, as ``service rollback`` does.

    The body's ``Version`` is the version of the service that the user saw. The request fails if the service was
    updated since, because its previous spec is then a different one.
    """
    version = str(request.json().get("Version"))
    with request.swarm.client() as client:
        service = client.one("services", request.params["ref"])
        path = f"/services/{service['ID']}/update"
        return client.post(path, service["Spec"], version=version, rollback="previous")


def set_availability(request: PageRequest) -> None:
    """Drains or activates a node, as ``node update --availability`` does."""
    availability = request.json().get("Availability")
    if availability not in ("active", "drain"):
        raise UsageError("availability must be active or drain")

    def put(spec: NodeSpec) -> bool:
        spec["Availability"] = availability
        return True

    with request.swarm.client() as client:
        change_node(client, request.params["ref"], put)


def back_up(request: PageRequest) -> Any:
    """Starts a backup of a volume or of a host path, as ``volume backup`` does, and returns the API's answer: the
    long-running operation that makes the backup. The ``name`` is in the URL's query, because a host path has
    slashes.
    """
    query = request.query
    name = query.pop("name", "")
    if name in ("", ".", ".."):
        raise UsageError("name must be that of a volume or a path")
    with request.swarm.client() as client:
        return client.request("POST", f"/pyswarm/volumes/{quote(name, safe='')}/backup", query)


ROUTES = (
    PageRoute("POST", "/backup", back_up),
    PageRoute("POST", "/services/{ref}/scale", scale),
    PageRoute("POST", "/services/{ref}/restart", restart),
    PageRoute("POST", "/services/{ref}/rollback", roll_back),
    PageRoute("POST", "/nodes/{ref}/availability", set_availability),
)
