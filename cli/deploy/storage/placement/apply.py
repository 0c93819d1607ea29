"""Applies the decision on which hosts a project's data belongs: writes it into the services' specs, and has the
managers track the host paths that services write to like volumes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.stack.leader_check import StackPart
from pyswarm.cli.deploy.storage.placement.decide import PlacementDecision, Recording
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.docker.labels import HOST_LABEL, PORT_HOST_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, encode_paths
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


def with_placement(stack: Stack, decision: PlacementDecision) -> Stack:
    """Returns the stack with the decision on where its data belongs written into its services' specs: placement
    constraints, labels, and ``PlacedWith`` (the services that a service's first task must be placed with).
    """
    specs = []
    for spec in stack.services:
        name = spec["Name"]
        if decision.partners.get(name):
            spec = {**spec, "Pyswarm": {**spec.get("Pyswarm", {}), "PlacedWith": decision.partners[name]}}
        if name in decision.pins:
            spec = _with_constraint(spec, decision.pins[name])
            # The label tells later commands that ``up`` has added the constraint, and the user has not.
            spec = _with_label(spec, HOST_LABEL, decision.pins[name])
        if name in decision.path_uses:
            spec = _with_label(spec, PATHS_LABEL, encode_paths(decision.path_uses[name]))
        if name in decision.port_hosts:
            spec = _with_label(spec, PORT_HOST_LABEL, decision.port_hosts[name])
        specs.append(spec)
    return stack._replace(services=specs)


def record_paths(client: Client, recordings: Sequence[Recording]) -> None:
    """Has the managers track bind-mounted paths of hosts like volumes, so that they can back them up and move
    them. Raises CliError.

    Call it before the services are sent, because only that tracking keeps the services on the host of their paths.
    """
    refs = [ref for recording in recordings for ref in recording.new_refs]
    if refs:
        what = "a volume; its" if len(refs) == 1 else "volumes; their"
        emit(escaped(f"Recording {', '.join(refs)} as {what} files stay where they are"))
    for recording in recordings:
        part = paths_part(recording)
        try:
            warn(client.post("/pyswarm/volumes/paths", part.body))
        except DaemonError as exc:
            raise failed(f"failed to record the paths of {part.name}", exc) from exc


def paths_part(recording: Recording) -> StackPart:
    """Returns the request that records paths, as the leader's check of a deployment takes it."""
    body = {"NodeID": recording.host.id, "Services": recording.services, "Adopts": recording.adopts}
    return StackPart("path", ", ".join(recording.services), body)


def _with_label(spec: ServiceSpec, label: str, value: str) -> ServiceSpec:
    return {**spec, "Labels": {**spec["Labels"], label: value}}


def _with_constraint(spec: ServiceSpec, constraint: str) -> ServiceSpec:
    template = spec["TaskTemplate"]
    placement = template.get("Placement", {})
    # The Compose file may have the same constraint already.
    constraints = list(dict.fromkeys([*placement.get("Constraints", ()), constraint]))
    return {**spec, "TaskTemplate": {**template, "Placement": {**placement, "Constraints": constraints}}}
