"""Finds what ``stack deploy`` is going to change. The command still sends every service, as Docker's client does,
so the plan only tells what to back up, what to record in the history, and what ``stack diff`` shows.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.contents import read_contents
from pyswarm.cli.composefile.convert.host import check_policy, needs
from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.deploy.current.snapshot import take_snapshot
from pyswarm.cli.deploy.planning.contents import compare_contents
from pyswarm.cli.deploy.planning.data_changes import runs_job
from pyswarm.cli.deploy.planning.databases import require_no_orphan_in_stack
from pyswarm.cli.deploy.planning.docker_client import docker_specs
from pyswarm.cli.deploy.planning.plan import ProjectPlan, service_change
from pyswarm.cli.deploy.planning.spec_diff import differences
from pyswarm.cli.deploy.stack.declared_names import declare_names
from pyswarm.cli.deploy.stack.deployment import DeploymentSteps, StackDeployer, StackFile, allowed_by_policy
from pyswarm.cli.deploy.stack.files import read_stack
from pyswarm.cli.deploy.stack.port_addresses import require_no_open_port
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of, service_request
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.tasks.states import is_stopped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec


class StackPlanner:
    """Compares a stack's files with the swarm, and deploys them. All methods raise CliError."""

    def __init__(
        self,
        client: Client,
        stack: str,
        files: tuple[str, ...],
        *,
        prune: bool,
        resolve_image: str,
        with_registry_auth: bool,
    ) -> None:
        """Reads the files, which needs no swarm. The other arguments are the options of ``stack deploy``."""
        self._client, self._prune, self._resolve_image = client, prune, resolve_image
        self._loaded, self._wanted = read_stack(stack, files)
        self._contents = [StackFile.of(*content) for content in read_contents(self._wanted, self._loaded.files)]
        images = {image_of(spec) for spec in self._wanted.services}
        self._auths = {image: registry_auth(image) for image in images} if with_registry_auth else {}
        self._resolver = ImageResolver(client)
        self._unresolved: dict[str, list[str]] = {}

    def leave_out_ignored(self) -> dict[str, list[str]]:
        """Keeps out of the plan what Docker's client has ignored, and returns the names of these settings by
        service. Call it before ``plan``, and never for ``apply``.

        A service that has one of these settings already is planned with all of them.
        """
        stack, loaded, services = self._wanted.name, self._loaded, self._deployer.services
        names, of_docker = _network_names(self._client), docker_specs(self._wanted, loaded.config)
        ignored = {}
        for spec in (spec for spec in self._wanted.services if spec["Name"] in services):
            name, plain = spec["Name"], of_docker[spec["Name"]]
            paths = {difference.path for difference in differences(plain, spec, names)}
            drift = differences(services[name]["Spec"], plain, names)
            if paths and paths.isdisjoint(difference.path for difference in drift):
                ignored[name] = sorted({path.partition(".")[0] for path in paths})
        specs = [of_docker[spec["Name"]] if spec["Name"] in ignored else spec for spec in self._wanted.services]
        self._wanted = self._wanted._replace(services=specs)
        given = loaded.config["services"].items()
        checked = {key: service for key, service in given if scoped(stack, key, service) not in ignored}
        self._loaded = loaded._replace(config={**loaded.config, "services": checked})
        return ignored

    def plan(self) -> ProjectPlan:
        """Checks the deployment against the swarm, and returns what it would change."""
        client, stack, loaded, deployer = self._client, self._wanted.name, self._loaded, self._deployer
        require_no_open_port(stack, loaded.config, loaded.files, deployer.services)
        if (needed := needs(loaded.config)) and (allowed := allowed_by_policy(client)) is not None:
            check_policy(needed, loaded.files, allowed)
        steps = self._steps
        if not self._prune:
            require_no_orphan_in_stack(self._wanted.services, self._orphans, lambda: take_snapshot(client, stack))
        present = {name: service["Spec"] for name, service in deployer.services.items()}
        requests = {spec["Name"]: self._request(spec, present.get(spec["Name"])) for spec in steps.services}
        # An image without a digest from an earlier deployment is taken to be from no registry.
        warnings = [text for each in requests.values() if "@" in image_of(each.spec) for text in each.unresolved]
        if self._orphans and not self._prune:
            names = ", ".join(sorted(service["Spec"]["Name"] for service in self._orphans))
            warnings.append(f"the files do not define {names}; --prune removes such services")
        return _plan_of(client, stack, steps, requests)._replace(warnings=warnings)

    def stopped_names(self, plan: ProjectPlan) -> list[str]:
        """Returns the names of the files' services that are stopped. A deployment starts them with its update."""
        present = plan.before.services
        names = sorted(spec["Name"] for spec in self._wanted.services)
        return [name for name in names if name in present and is_stopped(present[name])]

    def apply(self) -> list[str]:
        """Carries out the deployment that ``plan`` has checked, and returns the IDs of the services."""
        declare_names(self._client, self._wanted.name, self._loaded.config["services"], self._wanted.services)
        return self._deployer.apply(self._steps, self._request)

    @cached_property
    def _deployer(self) -> StackDeployer:
        return StackDeployer(self._client, self._wanted.name)

    @cached_property
    def _orphans(self) -> list[Service]:
        defined = {spec["Name"] for spec in self._wanted.services}
        return [service for name, service in self._deployer.services.items() if name not in defined]

    @cached_property
    def _steps(self) -> DeploymentSteps:
        return self._deployer.check(self._wanted, self._contents, self._orphans if self._prune else [])

    def _request(self, spec: ServiceSpec, present: ServiceSpec | None) -> ServiceRequest:
        auth = self._auths.get(image_of(spec), "")
        request = service_request(spec, present, self._resolver, self._resolve_image, auth)
        # The resolver gives its warnings only once, and the plan asks first.
        return request._replace(unresolved=self._unresolved.setdefault(spec["Name"], request.unresolved))


def _plan_of(
    client: Client, stack: str, steps: DeploymentSteps, requests: Mapping[str, ServiceRequest]
) -> ProjectPlan:
    """Returns the plan with those of a deployment's ``steps`` that change the stack. ``requests`` has the request
    of each service in the steps, by name.
    """
    before = take_snapshot(client, stack)
    resolved = [name for name, request in requests.items() if name in before.services and request.takes_new_build]
    contents = compare_contents(client, stack, [*steps.present_files, *steps.new_files], resolved)
    networks, changes = _network_names(client), {}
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


def _network_names(client: Client) -> dict[str, str]:
    return {network["Id"]: network["Name"] for network in client.listed("networks", {"scope": ["swarm"]})}


def _with_kept_options(request: ServiceRequest, service: Service | None) -> ServiceRequest:
    """Returns the request with pyswarm's own options of the service, which the swarm keeps if a spec has none."""
    if service is None:
        return request
    present, spec = service["Spec"], request.spec.copy()
    spec["TaskTemplate"] = {"Pyswarm": present["TaskTemplate"].get("Pyswarm", {}), **spec["TaskTemplate"]}
    return request._replace(spec={"Pyswarm": present.get("Pyswarm", {}), **spec})
