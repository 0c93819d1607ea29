"""Decides which services of a stack belong to a Compose project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

from pyswarm.common.docker.labels import KEPT_RESTART_LABEL, ONE_OFF_LABEL, PROJECT_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def is_foreign(services: Mapping[str, Service], wanted: Collection[str] = ()) -> bool:
    """Returns whether ``compose up`` must leave a stack alone: the stack has ``services`` and ``up`` made none of
    them, or ``up`` did not make one of those that it would change (``wanted``).
    """
    others = {name for name, service in services.items() if PROJECT_LABEL not in service["Spec"]["Labels"]}
    return bool(others) and (others == services.keys() or not others.isdisjoint(wanted))


def kept_restarts(services: Iterable[Service]) -> dict[str, str]:
    """Returns, by name, the restart condition of each service that ``compose up`` takes over from a stack, or that
    has kept its condition since. A stack restarts a task that exits with 0, and a project by default does not.
    """
    kept = {}
    for spec in (service["Spec"] for service in services):
        if PROJECT_LABEL not in spec["Labels"]:
            kept[spec["Name"]] = (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition") or "any"
        elif condition := spec["Labels"].get(KEPT_RESTART_LABEL):
            kept[spec["Name"]] = condition
    return kept


def orphans(services: Mapping[str, Service], defined: Collection[str]) -> list[Service]:
    """Returns the services that the project's files no longer define. The one-off services that ``compose run``
    creates do not count, as the files never defined them.
    """
    return [
        service
        for name, service in sorted(services.items())
        if name not in defined and ONE_OFF_LABEL not in service["Spec"]["Labels"]
    ]
