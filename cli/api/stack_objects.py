"""Lists and removes the objects of a stack, which are recognized by the stack's label."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, overload

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InUse

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Network, Node, SecretOrConfig, Service, Swarm, Task


class StepFailed(CliError):
    """A step of a larger command failed; the message says which and why."""

    prefix = ""


def failed(step: str, exc: CliError) -> StepFailed:
    """Returns an error with the message ``STEP: ERROR``, as Docker words it, for a ``step`` of a command that has
    failed with ``exc``.
    """
    return StepFailed(f"{step}: {exc.prefix}{exc}")


def check_stack_name_not_empty(stack: str) -> None:
    """Raises CliError if a stack's name is empty, or has only whitespace and quotes."""
    if not stack.strip(" \t\r\n\"'"):
        raise CliError(f'invalid stack name: "{stack}"')


def filters_of(stack: str, filters: dict[str, list[str]] | None = None) -> dict[str, list[str]]:
    """Returns ``filters`` with a further filter that selects the objects with the stack's label."""
    given = filters or {}
    return {**given, "label": [*given.get("label", []), f"{STACK_LABEL}={stack}"]}


@overload
def listed(client: Client, kind: Literal["tasks"], stack: str) -> list[Task]: ...
@overload
def listed(client: Client, kind: Literal["services"], stack: str) -> list[Service]: ...
@overload
def listed(client: Client, kind: Literal["nodes"], stack: str) -> list[Node]: ...
@overload
def listed(client: Client, kind: Literal["networks"], stack: str) -> list[Network]: ...
@overload
def listed(client: Client, kind: Literal["secrets", "configs"], stack: str) -> list[SecretOrConfig]: ...
@overload
def listed(client: Client, kind: str, stack: str) -> list[Any]: ...
def listed(client: Client, kind: str, stack: str) -> list[Any]:
    """Fetches the stack's objects of ``kind``: ``services``, ``networks``, ``secrets``, ``configs`` or
    ``tasks``.
    """
    return client.listed(kind, filters_of(stack))


def remove_services(client: Client, services: list[Service]) -> list[str]:
    """Removes services, with one line of output each; returns the errors."""
    # A service with a protected URL path is removed last. Otherwise the service of a shorter path would serve that
    # path in the meantime.
    services = sorted(services, key=lambda service: (_is_protected(service), service["Spec"]["Name"]))
    return remove(client, "service", [(service["ID"], service["Spec"]["Name"]) for service in services])


def _is_protected(service: Service) -> bool:
    """Returns whether the DNS domains under which the service is served require a login, or admit only certain
    client addresses.
    """
    extras = service.get("Endpoint", {}).get("Pyswarm", {})
    return "DomainAuthSecretID" in extras or bool(extras.get("DomainAllow"))


def remove(client: Client, kind: str, objects: list[tuple[str, str]], *, keep_used: bool = False) -> list[str]:
    """Removes objects, given as pairs of id and name, and prints a line for each. Returns the error messages. With
    ``keep_used``, an object that is in use causes only a warning.
    """
    errors = []
    for object_id, name in objects:
        emit(f"Removing {kind} {name}")
        try:
            warn(client.delete(f"/{kind}s/{object_id}"))
        except CliError as exc:
            if keep_used and isinstance(exc, DaemonError) and exc.code == InUse.code:
                warn(None, [f"not removed: {exc}"])
            else:
                errors.append(f"Failed to remove {kind} {name}: {exc.prefix}{exc}")
    return errors


def swarm_if_admin(client: Client) -> Swarm | None:
    """Fetches the swarm object. Returns None if the user is not an admin, and so may not read it."""
    try:
        return client.get("/swarm")
    except DaemonError as exc:
        if exc.status != 403:
            raise
        return None
