"""Finds what ``stack deploy`` is going to change. The command still sends every service, as Docker's client does,
so the plan only tells what to back up and what to record in the history.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.current.snapshot import take_snapshot
from pyswarm.cli.deploy.planning.contents import compare_contents
from pyswarm.cli.deploy.planning.data_changes import runs_job
from pyswarm.cli.deploy.planning.plan import ProjectPlan, service_change
from pyswarm.cli.deploy.stack.deployment import DeploymentSteps
from pyswarm.cli.deploy.stack.service_request import ServiceRequest

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def plan_stack(
    client: Client, stack: str, steps: DeploymentSteps, requests: Mapping[str, ServiceRequest]
) -> ProjectPlan:
    """Returns the plan with those of a deployment's ``steps`` that change the stack. ``requests`` has the request
    of each service in the steps, by name.
    """
    before = take_snapshot(client, stack)
    resolved = [name for name, request in requests.items() if name in before.services and request.takes_new_build]
    contents = compare_contents(client, stack, [*steps.present_files, *steps.new_files], resolved)
    networks = {network["Id"]: network["Name"] for network in client.listed("networks", {"scope": ["swarm"]})}
    changes = {}
    for name, request in requests.items():
        service = before.services.get(name)
        change = service_change(_with_kept_options(request, service), service, networks, contents)
        if change.action != "update" or change.differences or change.reasons:
            changes[name] = change
        elif runs_job(request.spec):
            changes[name] = change._replace(reasons=["the job runs again"])
    changed = steps._replace(
        present_files=[file for file in steps.present_files if contents.versions[file.key] is None],
        services=[spec for spec in steps.services if spec["Name"] in changes],
    )
    return ProjectPlan(before, changed, changes, warnings=[], seeds=[], edits=[], volumes=[], is_incomplete=False)


def _with_kept_options(request: ServiceRequest, service: Service | None) -> ServiceRequest:
    """Returns the request with pyswarm's own options of the service, which the swarm keeps if a spec has none."""
    if service is None:
        return request
    present, spec = service["Spec"], request.spec.copy()
    spec["TaskTemplate"] = {"Pyswarm": present["TaskTemplate"].get("Pyswarm", {}), **spec["TaskTemplate"]}
    return request._replace(spec={"Pyswarm": present.get("Pyswarm", {}), **spec})
