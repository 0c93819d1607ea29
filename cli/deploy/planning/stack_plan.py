"""Finds what ``stack deploy`` has to change, and carries that plan out. ``stack diff`` shows the same plan.

Services are compared as for ``compose up``. An unchanged service is sent only if its update has an effect.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.contents import read_contents
from pyswarm.cli.composefile.convert.host import check_policy, needs
from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.planning.contents import ContentChanges, compare_contents
from pyswarm.cli.deploy.planning.data_changes import runs_job
from pyswarm.cli.deploy.planning.databases import require_no_orphan_in_stack
from pyswarm.cli.deploy.planning.docker_client import docker_specs
from pyswarm.cli.deploy.planning.plan import ProjectPlan, ServiceChange, service_change
from pyswarm.cli.deploy.planning.spec_diff import differences
from pyswarm.cli.deploy.stack.declared_names import declare_names
from pyswarm.cli.deploy.stack.deployment import DeploymentSteps, StackDeployer, StackFile, allowed_by_policy
from pyswarm.cli.deploy.stack.files import read_stack
from pyswarm.cli.deploy.stack.port_addresses import require_no_open_port
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of, service_request, unresolved_warnings
from pyswarm.cli.deploy.waiting.health import halted
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.domains import labels_in
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.tasks.canaries import has_canaries
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.docker.labels import DOMAIN_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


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
        #: What ``plan`` has found for ``apply``: the steps, and by name the requests of the services in them.
        self._steps = DeploymentSteps([], [], [], [], [])
        self._requests: dict[str, ServiceRequest] = {}
        #: The names of the files' services that ``apply`` does not send.
        self.unchanged_names: list[str] = []
        #: The warnings that a registry did not say whether the image of such a service has changed.
        self.unresolved: list[str] = []

    def leave_out_ignored(self) -> dict[str, list[str]]:
        """Keeps out of the plan what Docker's client has ignored, and returns the names of these settings by
        service. Call it before ``plan``, and never for ``apply``.

        A service that has one of these settings already is planned with all of them.
        """
        stack, loaded, services = self._wanted.name, self._loaded, self._before.services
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
        client, stack, loaded, before = self._client, self._wanted.name, self._loaded, self._before
        require_no_open_port(stack, loaded.config, loaded.files, before.services)
        if (needed := needs(loaded.config)) and (allowed := allowed_by_policy(client)) is not None:
            check_policy(needed, loaded.files, allowed)
        requests = self._service_requests()
        resolved = [name for name in requests.keys() & before.services.keys() if requests[name].takes_new_build]
        contents = compare_contents(client, stack, self._contents, resolved)
        changes = self._changes(requests, contents)
        self._requests = {
            name: request
            for name, request in requests.items()
            if name in changes
            or name in contents.unsettled
            or request.auth
            or _is_unsettled(before.services[name], before)
        }
        self.unchanged_names = [name for name in requests if name not in self._requests]
        self.unresolved = unresolved_warnings(requests[name] for name in self.unchanged_names)
        orphans = [service for name, service in before.services.items() if name not in requests]
        # A service with a domain is checked even if it is unchanged: its password file may be new, and an earlier
        # release may have let a port bypass the domain's protection.
        checked = [
            request.spec
            for name, request in requests.items()
            if name in self._requests or DOMAIN_LABEL in labels_in(request.spec)
        ]
        steps = self._deployer.check(
            self._wanted._replace(services=checked),
            self._contents,
            orphans if self._prune else [],
            kept=contents.same,
        )
        self._steps = steps._replace(services=[request.spec for request in self._requests.values()])
        warnings = unresolved_warnings(requests.values())
        if orphans and not self._prune:
            require_no_orphan_in_stack(self._wanted.services, orphans, before)
            names = ", ".join(sorted(service["Spec"]["Name"] for service in orphans))
            warnings.append(f"the files do not define {names}; --prune removes such services")
        changed = steps._replace(
            present_files=[file for file in steps.present_files if contents.versions[file.key] is None],
            services=[requests[name].spec for name in changes],
        )
        return ProjectPlan(before, changed, changes, warnings, seeds=[], edits=[], volumes=[], is_incomplete=False)

    @property
    def has_steps(self) -> bool:
        """Whether ``apply`` sends a service, network, secret or config."""
        return any(self._steps)

    def stopped_names(self, plan: ProjectPlan) -> list[str]:
        """Returns the names of the files' services that are stopped. A deployment starts them with its update."""
        present = plan.before.services
        names = sorted(spec["Name"] for spec in self._wanted.services)
        return [name for name in names if name in present and is_stopped(present[name])]

    def apply(self) -> list[str]:
        """Carries out the deployment that ``plan`` has checked, and returns the IDs of the services that it has
        created or updated.
        """
        declare_names(self._client, self._wanted.name, self._loaded.config["services"], self._wanted.services)
        return self._deployer.apply(self._steps, self._requests)

    @cached_property
    def _before(self) -> ProjectSnapshot:
        return take_snapshot(self._client, self._wanted.name)

    @cached_property
    def _deployer(self) -> StackDeployer:
        return StackDeployer(self._client, self._wanted.name, services=self._before.services)

    def _service_requests(self) -> dict[str, ServiceRequest]:
        """Returns the request of each service in the files by name, with its image resolved."""
        resolver, requests = ImageResolver(self._client), {}
        for spec in self._wanted.services:
            service, auth = self._before.services.get(spec["Name"]), self._auths.get(image_of(spec), "")
            present = None if service is None else service["Spec"]
            requests[spec["Name"]] = service_request(spec, present, resolver, self._resolve_image, auth)
        return requests

    def _changes(self, requests: dict[str, ServiceRequest], contents: ContentChanges) -> dict[str, ServiceChange]:
        """Returns by name the change of each service that is not up to date, and of each job that runs again."""
        networks, changes = _network_names(self._client), {}
        for name, request in requests.items():
            service = self._before.services.get(name)
            change = service_change(_with_kept_options(request, service), service, networks, contents)
            if change.action != "update" or change.differences or change.reasons:
                changes[name] = change
            elif runs_job(request.spec):
                changes[name] = change._replace(reasons=["the job runs again"])
        return changes


def _is_unsettled(service: Service, before: ProjectSnapshot) -> bool:
    """Returns whether an update to its present spec has an effect on a service. Such an update starts a stopped
    service, tries a failed update or task again, and clears the status of a rollback.
    """
    is_updated = (service.get("UpdateStatus") or {}).get("State", "completed") == "completed"
    is_behind = bool(before.outdated_tasks(service) or halted(service, before))
    is_held = is_stopped(service) or has_canaries(service)
    return not is_updated or is_behind or is_held


def _network_names(client: Client) -> dict[str, str]:
    return {network["Id"]: network["Name"] for network in client.listed("networks", {"scope": ["swarm"]})}


def _with_kept_options(request: ServiceRequest, service: Service | None) -> ServiceRequest:
    """Returns the request with pyswarm's own options of the service, which the swarm keeps if a spec has none."""
    if service is None:
        return request
    present, spec = service["Spec"], request.spec.copy()
    spec["TaskTemplate"] = {"Pyswarm": present["TaskTemplate"].get("Pyswarm", {}), **spec["TaskTemplate"]}
    return request._replace(spec={"Pyswarm": present.get("Pyswarm", {}), **spec})
