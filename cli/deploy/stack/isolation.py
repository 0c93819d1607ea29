"""Finds the existing networks whose isolation differs from a stack's files. Pure.

Unlike a network's other settings, its mode and its shared services can be changed. A setting that the files omit
stays as it is.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.isolation_options import asked_mode, asked_shared
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.isolation import IsolationMode

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Network, NetworkSpec, NetworkUpdate


class IsolationChange(NamedTuple):
    """The request that gives an existing network the isolation in the files."""

    network: str
    request: NetworkUpdate

    def __str__(self) -> str:
        settings = [f"isolate {self.request['Isolate']}"] if "Isolate" in self.request else []
        if "Shared" in self.request:
            settings.append(f"share {', '.join(self.request['Shared']) or 'nothing'}")
        return f"network {self.network}: {'; '.join(settings)}"


def isolation_changes(wanted: Iterable[NetworkSpec], networks: Iterable[Network]) -> tuple[IsolationChange, ...]:
    """Returns the changes to those of the ``wanted`` networks that are among the existing ``networks``. Raises
    CliError for an invalid option.
    """
    present = {network["Name"]: network.get("Options") or {} for network in networks}
    changes = []
    for spec in wanted:
        if (options := present.get(spec["Name"])) is None:
            continue
        mode, shared = _settings(spec)
        request: NetworkUpdate = {}
        if mode is not None and mode is not (asked_mode(options) or IsolationMode.OFF):
            request["Isolate"] = mode.value
        if shared is not None and shared != (asked_shared(options) or ()):
            request["Shared"] = list(shared)
        if request:
            changes.append(IsolationChange(spec["Name"], request))
    return tuple(changes)


def require_full_names(wanted: Iterable[NetworkSpec], stack: str, service_names: Collection[str]) -> None:
    """Raises CliError if a network shares one of the stack's services by its name in the files. The swarm would
    wait for a service of that name, and cut the intended service off.
    """
    for spec in wanted:
        for name in _settings(spec)[1] or ():
            if name not in service_names and f"{stack}_{name}" in service_names:
                raise CliError(f"network {spec['Name']}: share {name} by its full name, {stack}_{name}")


def _settings(spec: NetworkSpec) -> tuple[IsolationMode | None, tuple[str, ...] | None]:
    try:
        return asked_mode(spec["Options"]), asked_shared(spec["Options"])
    except InvalidArgument as exc:
        raise CliError(f"network {spec['Name']}: {exc}") from exc
