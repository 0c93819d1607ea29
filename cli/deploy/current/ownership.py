"""Decides which services of a stack belong to a Compose project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from pyswarm.common.docker.labels import ONE_OFF_LABEL, PROJECT_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def is_foreign(services: Mapping[str, Service], wanted: Collection[str] = ()) -> bool:
    """Returns whether ``compose up`` must leave a stack alone: the stack has ``services`` and ``up`` made none of
    them, or ``up`` did not make one of those that it would change (``wanted``).
    """
    others = {name for name, service in services.items() if PROJECT_LABEL not in service["Spec"]["Labels"]}
    return bool(others) and (others == services.keys() or not others.isdisjoint(wanted))


def orphans(services: Mapping[str, Service], defined: Collection[str]) -> list[Service]:
    """Returns the services that the project's files no longer define. The one-off services that ``compose run``
    creates do not count, as the files never defined them.
    """
    return [
        service
        for name, service in sorted(services.items())
        if name not in defined and ONE_OFF_LABEL not in service["Spec"]["Labels"]
    ]
