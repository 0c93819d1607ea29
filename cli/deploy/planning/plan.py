"""Finds what ``compose up`` has to change, and carries that plan out. ``compose diff`` shows the same plan."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.convert.contents import read_contents
from pyswarm.cli.composefile.convert.host import check_policy
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.deploy.builds.pulling import marked_if_pulled, policies_without_build
from pyswarm.cli.deploy.current.ownership import is_foreign, orphans
from pyswarm.cli.deploy.current.sidecars import owners
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.planning.contents import ContentChanges, compare_contents
from pyswarm.cli.deploy.planning.data_changes import ChangedService, DataRisk, data_risk, runs_once
from pyswarm.cli.deploy.planning.databases import (
    replaced_databases,
    require_known_end,
    require_no_orphan_on_data,
    require_no_second_replica,
    starting_specs,
)
from pyswarm.cli.deploy.planning.images import ProjectImages, WantedService
from pyswarm.cli.deploy.planning.protection import left_unprotected, may_bypass, require_no_bypass_in_new
from pyswarm.cli.deploy.planning.spec_diff import Difference, differences
from pyswarm.cli.deploy.planning.unapplied import changed_networks
from pyswarm.cli.deploy.stack.deployment import DeploymentSteps, StackDeployer, StackFile, allowed_by_policy
from pyswarm.cli.deploy.stack.isolation import isolation_changes
from pyswarm.cli.deploy.stack.move_in import MoveInResources
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of, unresolved_warnings
from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice
from pyswarm.cli.deploy.storage.data_guard.gather import project_facts
from pyswarm.cli.deploy.storage.data_guard.guard import guard_services
from pyswarm.cli.deploy.storage.data_guard.image_data import check_image_data, recorded
from pyswarm.cli.deploy.storage.data_guard.moved_volumes import (
    earlier_moves,
    move_notices,
    with_moves,
    with_shared,
)
from pyswarm.cli.deploy.storage.data_guard.renames import Rename
from pyswarm.cli.deploy.storage.directories.edits import Editor, Edits, mounted_volumes
from pyswarm.cli.deploy.storage.directories.live_copies import LiveCopy, live_copies
from pyswarm.cli.deploy.storage.directories.live_edits import (
    LiveEdits,
    apply_live_edits,
    plan_live_edits,
    store_first_states,
)
from pyswarm.cli.deploy.storage.directories.seeding import seed_volumes
from pyswarm.cli.deploy.storage.placement.apply import paths_part, record_paths
from pyswarm.cli.deploy.storage.placement.decide import Recording, Seed
from pyswarm.cli.deploy.storage.placement.gather import complete_volumes
from pyswarm.cli.deploy.storage.placement.place import place_data
from pyswarm.cli.deploy.storage.settings import VolumeChange, before_conversions, update_volumes, volume_changes
from pyswarm.cli.deploy.traefik.routes import connect_others, with_routes
from pyswarm.cli.deploy.waiting.health import awaits_former_ports, halted, is_complete_job
from pyswarm.cli.shared.errors import CliError, StackRefused
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.file_references import references_in
from pyswarm.cli.specs.mode import mode_of
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.cli.specs.schedule import has_schedule, is_scheduled
from pyswarm.common import types
from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.image_volumes import UNCHECKED, RemountedVolume
from pyswarm.common.docker.labels import DOMAIN_SECRET_LABELS, HAS_SIDECARS_LABEL, STACK_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Network, Service
    from pyswarm.cli.api.types.specs import Platform, ServiceSpec, TaskSpec


class Choices(NamedTuple):
    """The options of ``compose up`` that affect the plan.

    ``forced`` are the names in the swarm of the services whose tasks are replaced even if nothing has changed,
    which does not apply to scheduled jobs. ``left_out`` are the names of the services that are not deployed.
    ``resolve_image`` replaces what the services' ``pull_policy`` says.
    """

    forced: frozenset[str] = frozenset()
    left_out: frozenset[str] = frozenset()
    keep_existing: bool = False
    remove_orphans: bool = False
    take_over: bool = False
    resolve_image: str | None = None
    #: Whether a registry's image may replace an image that the project builds, as with ``--no-build``.
    may_pull_builds: bool = False
    with_registry_auth: bool = False
    #: Whether the command line names services, and some other services of the Compose files are left out.
    is_partial: bool = False
    data: DataChoice = DataChoice()
    #: The typed command as far as the word ``up``, for messages.
    command: str = "pyswarm compose up"
    move_in: MoveInResources | None = None
    #: The files and directories that ``--send`` names, as the user has written them.
    sent_paths: tuple[str, ...] = ()
    #: The warnings that the plan of a move has listed already.
    shown_warnings: frozenset[str] = frozenset()


class ServiceChange(NamedTuple):
    """How ``compose up`` changes one service: the action, the request to send, and why.

    ``differences`` are those between the deployed and the new spec, and ``reasons`` are the causes of an update
    that the spec does not show, such as a new build of the image. The action ``replace`` removes and creates a
    service whose mode changes, as a mode cannot be updated.
    """

    action: Literal["create", "update", "replace"]
    request: ServiceRequest
    differences: list[Difference]
    reasons: list[str]
    has_new_image: bool = True
    #: Whether an update gives the service new content of one of its secrets or configs.
    has_new_content: bool = False


class ProjectPlan(NamedTuple):
    """All that ``compose up`` is going to change in a project, with the warnings and the project's state
    ``before``.

    ``steps`` has only the services, networks, secrets and configs that may change, and the leader was asked
    whether it would accept them. ``services`` says by name why each service in the steps
    changes.
    """

    before: ProjectSnapshot
    steps: DeploymentSteps
    services: dict[str, ServiceChange]
    warnings: list[str]
    seeds: list[Seed]
    edits: list[Edits]
    volumes: list[VolumeChange]
    #: Whether a warning is about something that the plan does not apply. Notices that only inform, for example
    #: about the hosts of the data, do not count.
    is_incomplete: bool
    moves: Mapping[str, Sequence[RemountedVolume]] = {}
    recordings: Sequence[Recording] = ()
    live_edits: Sequence[LiveEdits] = ()

    @property
    def edited_paths(self) -> list[str]:
        """The project's directories and files, such as ``./src``, whose local edits are sent to a volume or a
        host.
        """
        to_volumes = [edits.directory.portable for edits in self.edits if edits.decision.sent]
        return to_volumes + [edits.copy.portable for edits in self.live_edits if edits.sent]

    def changed_services(self, former_names: Mapping[str, str]) -> list[ChangedService]:
        """Returns the services that are created or updated. ``former_names`` are those of the renamed services."""
        return [
            ChangedService(
                change.request.spec,
                change.has_new_image,
                former_names.get(name, ""),
                runs_once(change.request.spec, self.before),
            )
            for name, change in sorted(self.services.items())
        ]

    @property
    def is_empty(self) -> bool:
        """Whether the plan changes no service, network, secret, config or volume, sends no edits, and has the
        managers track no new host path. The plan may still have warnings.
        """
        is_sent = bool(self.edited_paths)
        is_recorded = not any(recording.new for recording in self.recordings)
        return not any(self.steps) and not is_sent and not self.seeds and not self.volumes and is_recorded


class Planner:
    """Compares a project with the swarm, plans the changes, and applies them. Only ``apply`` deploys anything. All
    methods raise CliError.
    """

    def __init__(
        self,
        client: Client,
        project: Project,
        translation: Translation,
        choices: Choices,
        services: dict[str, Service] | None = None,
        resolver: ImageResolver | None = None,
    ) -> None:
        """Chooses the hosts of the project's data, and prepares the request for each service. ``services`` are the
        project's deployed services by name, if the caller has just listed them. The planners of one command share
        a ``resolver``, so that a registry cannot refuse a later planner what it has given to the first.
        """
        self._client = client
        self._project = project
        self._needs = translation.needs
        self._pinned_services = translation.pinned_services
        self._choices = choices
        files = [StackFile.of(*content) for content in read_contents(translation.stack, [project.source])]
        self._files = _needed_files(files, translation.stack.services, choices.left_out)
        self._deployment = StackDeployer(client, project.name, choices.move_in, services)
        present = self._deployment.services
        if is_foreign(present, {spec["Name"] for spec in translation.stack.services}) and not choices.take_over:
            raise CliError(
                f"the stack {project.name} exists, and was not made by 'compose up': choose another name with -p, "
                "or use --take-over to update it from these files"
            )
        skipped = choices.left_out.union(present if choices.keep_existing else ())
        require_no_second_replica(
            (spec for spec in translation.stack.services if spec["Name"] not in skipped), present
        )
        stack, unrouted = with_routes(client, translation.stack)
        moved_in = project.moved_in or MovedIn({}, {}, (), is_finished=True)
        self._images = ProjectImages(
            client, project, present, resolver or ImageResolver(client), is_pull=choices.resolve_image == "always"
        )
        platforms_of = partial(self._private_platforms, _built_images(project, stack.services))
        self._stack, self._seeds, self._notices, self._recordings, self.had_choice_of_hosts = place_data(
            client, stack, translation.storage, present, skipped, moved_in.node_id, platforms_of
        )
        self._notices += unrouted
        specs = {spec["Name"]: spec for spec in self._stack.services}
        self._volumes, notices = check_image_data(client, [specs[n] for n in specs if n not in skipped], present)
        self._notices += notices
        self._requests = self._service_requests(specs, translation.resolve_image)
        self._notices += self._images.notices
        #: By service, what has become of the data at paths that its image no longer uses.
        self.moves = self._earlier_moves(present)
        self._defined = {
            service_name(project.name, key) for key in (*project.model["services"], *project.disabled)
        }
        self._directories = self._existing_directories(specs, translation)
        keys = {service_name(project.name, key): key for key in project.model["services"]}
        self._editor = Editor(client, present, keys, resend=bool(choices.forced), keep=choices.keep_existing)
        self._live_copies: list[LiveCopy] = []
        if moved_in.paths:
            volumes = self._volumes or complete_volumes(client)
            self._live_copies = live_copies(
                project.name,
                moved_in.paths,
                translation.storage,
                specs,
                volumes,
                self._recordings,
                client.listed("nodes"),
            )
        self._sent_paths = [translation.storage.paths.absolute(path) for path in choices.sent_paths]

    def plan(self) -> ProjectPlan:
        """Compares the project with the present state of the swarm, and returns what has to change."""
        stack = self._project.name
        before = take_snapshot(self._client, stack)
        networks = self._client.listed("networks", {"scope": ["swarm"]})
        contents = compare_contents(
            self._client, stack, self._files, self._requests.keys() & before.services.keys()
        )
        edits = [self._editor.plan(directory) for directory in self._directories]
        node_names = [*before.nodes, *(node["Description"]["Hostname"] for node in before.nodes.values())]
        live_edits = plan_live_edits(
            self._client, self._live_copies, self._sent_paths, node_names, self._choices.command
        )
        services = self._service_changes(before, networks, contents, edits)
        self._require_no_bypass(services, before)
        orphaned = orphans(before.services, self._defined)
        gone = [before.services[name] for name, change in services.items() if change.action == "replace"]
        self._require_free_names(
            [name for name, change in services.items() if change.action == "create"], networks
        )
        volumes, unchangeable = volume_changes(self._client, [request.spec for request in self._requests.values()])
        try:
            steps = self._steps(
                services, gone + (orphaned if self._choices.remove_orphans else []), contents, volumes, networks
            )
        except StackRefused as exc:
            # A service that was renamed in the files still holds its ports.
            if any(service["Spec"]["Name"] == exc.holder for service in orphaned):
                raise CliError(f"{exc}; the files no longer define it, and --remove-orphans removes it") from exc
            raise
        notices = self._notices + [line for name in self.moves for line in move_notices(name, self.moves[name])]
        skipped = [
            *(warning for edit in edits for warning in edit.warnings),
            *(warning for edit in live_edits for warning in edit.warnings),
            *unchangeable,
            *unresolved_warnings(request for name, request in self._requests.items() if name not in services),
        ]
        warnings = [
            *notices,
            *skipped,
            *self._warnings(networks, orphaned),
            *left_unprotected(self._client, self._project, before.services, steps),
        ]
        return ProjectPlan(
            before=before,
            steps=steps,
            services=services,
            warnings=warnings,
            seeds=self._seeds,
            edits=edits,
            volumes=volumes,
            is_incomplete=warnings != notices,
            moves=self.moves,
            recordings=self._recordings,
            live_edits=live_edits,
        )

    def guard_data(self, plan: ProjectPlan) -> list[Rename]:
        """Checks that no new image or new name would make a service start without its data, and raises CliError if
        the user first has to choose what becomes of such data. It reads images, so a deployment calls it after the
        builds.

        Updates ``self.moves``, which says by service where the data at a former ``VOLUME`` path is mounted from
        now on. Returns the renamed services, which must first get the volumes of the services that they replace.
        """
        requests = []
        for name, request in self._requests.items():
            is_unchecked = any(move.target == UNCHECKED for move in self.moves[name])
            if name in plan.services:
                needs_check = plan.services[name].has_new_image or is_unchecked
            else:
                # Its node may be rejecting its tasks until the user chooses, which changes nothing in the files.
                is_answered = is_unchecked and bool(self._choices.data.answer)
                needs_check = is_answered and not plan.before.running(plan.before.services[name])
            if needs_check:
                requests.append(request)
        project = project_facts(self._project.name, plan.before, self._volumes, self._defined, self._choices.data)
        decision = guard_services(self._client, project, plan.before, requests, self.moves)
        specs = {name: request.spec for name, request in self._requests.items()}
        self.moves = with_shared(self.moves | decision.moves, specs)
        self.guard_databases(plan, {rename.old for rename in decision.renames})
        return decision.renames

    def guard_databases(self, plan: ProjectPlan, renamed: Collection[str] = ()) -> None:
        """Raises CliError if the plan could start a database server on data to which a service that the files no
        longer define may still write. The ``renamed`` services are removed before the plan is applied.
        """
        if not self._choices.remove_orphans:
            staying = orphans(plan.before.services, self._defined.union(renamed))
            require_no_orphan_on_data(plan.before, staying, self._starting_specs(plan), self._choices.data)
        require_known_end(plan.before, self.replaced_databases(plan))

    def data_risk(self, plan: ProjectPlan, renames: Iterable[Rename]) -> DataRisk:
        """Returns what the plan may do to data, by the rules of ``data_changes.py``."""
        former_names = {rename.new: rename.old for rename in renames}
        return data_risk(plan.changed_services(former_names), self._volumes)

    def replaced_databases(self, plan: ProjectPlan) -> list[str]:
        """Returns the names of the services that the plan removes, and on whose data it starts a database."""
        return replaced_databases(plan.steps.gone, self._starting_specs(plan))

    def apply(self, plan: ProjectPlan) -> None:
        """Carries out the plan: prepares the volumes, sends the user's edits in the project's directories, and
        creates, updates and removes the swarm's objects. It does not wait for tasks.
        """
        update_volumes(self._client, [change for change in plan.volumes if not change.is_adoption])
        record_paths(self._client, plan.recordings)
        seed_volumes(self._client, self._project.name, plan.seeds)
        self._editor.record_new(seed.directory for seed in plan.seeds)
        for edits in plan.edits:
            self._editor.apply(edits)
        for live_edits in plan.live_edits:
            apply_live_edits(self._client, live_edits)
        self._deployment.apply(plan.steps, {name: change.request for name, change in plan.services.items()})
        # The new label restarts the tasks anyway, and so the adoption needs no restart of its own.
        update_volumes(self._client, [change for change in plan.volumes if change.is_adoption])
        connect_others(self._client, self._stack)
        self._images.record()
        # This comes last because it reads whole directories, and a project that moves in is down until here.
        store_first_states(self._client, self._live_copies)

    def _starting_specs(self, plan: ProjectPlan) -> list[types.ServiceSpec]:
        changed = {name: change.request.spec for name, change in plan.services.items()}
        selected = {spec["Name"] for spec in self._stack.services} - self._choices.left_out
        return starting_specs(plan.before, changed, sorted(selected))

    def _earlier_moves(self, present: dict[str, Service]) -> dict[str, list[RemountedVolume]]:
        """Returns, by service, what earlier deployments have decided about data at paths that the service's image
        no longer declares as a ``VOLUME``: where it is mounted now, or that it is left out.
        """
        mounts = [mount for _, mount in recorded(self._volumes)]
        moves = {}
        for name, request in self._requests.items():
            targets = [mount.target for mount in mounts if mount.service_name == name]
            moves[name] = earlier_moves(request.spec, present.get(name), targets)
        return moves

    def _existing_directories(self, specs: dict[str, ServiceSpec], translation: Translation) -> list[Directory]:
        """Returns the project's directories, such as ``./data``, that the selected services mount as a volume
        which exists already. The user's edits in them may have to be sent to those volumes.
        """
        selected = specs.keys() - self._choices.left_out
        mounted = {volume for name in selected for volume in mounted_volumes(specs[name])}
        mounted -= {seed.directory.volume for seed in self._seeds}
        return [directory for name, directory in translation.storage.directories.items() if name in mounted]

    def _service_changes(
        self, before: ProjectSnapshot, networks: list[Network], contents: ContentChanges, edits: list[Edits]
    ) -> dict[str, ServiceChange]:
        """Returns the change of each service that is not up to date, by name."""
        network_names = {network["Id"]: network["Name"] for network in networks}
        reruns = {name: f"new files in {edit.directory.portable}" for edit in edits for name in edit.reruns}
        changes = {}
        for name in self._requests:
            if change := self._change(name, before, network_names, contents, reruns.get(name, "")):
                changes[name] = change
        return changes

    def _steps(
        self,
        services: dict[str, ServiceChange],
        gone: list[Service],
        contents: ContentChanges,
        volumes: list[VolumeChange],
        networks: list[Network],
    ) -> DeploymentSteps:
        """Returns the steps that deploy the changed ``services``, secrets, configs and networks, and remove the
        services ``gone``. ``networks`` are all networks of the swarm.

        Raises CliError if the deployment is refused, for example because the services need a permission that the
        swarm does not allow, because an external network is missing, or because a secret or config that would be
        updated exists outside the project and ``--take-over`` is not given.
        """
        isolations = isolation_changes(self._stack.networks, networks)
        if not (services or gone or volumes or isolations) and all(
            file.key in contents.same for file in self._files
        ):
            return DeploymentSteps([], [], [], [], [])
        needs = [need for need in self._needs if service_name(self._project.name, need.service) in services]
        if needs and (allowed := allowed_by_policy(self._client)) is not None:
            check_policy(needs, [self._project.source], allowed)
        specs = [change.request.spec for change in services.values()]
        checked = self._stack._replace(services=[before_conversions(spec, volumes) for spec in specs])
        # Services follow a new version by themselves, so those that are to stay as they are must get none.
        kept = {file.key for file in self._files} if self._choices.keep_existing else contents.same
        updates = [*(change.part for change in volumes), *map(paths_part, self._recordings)]
        steps = self._deployment.check(checked, self._files, gone, kept=kept, volumes=updates)
        if not self._choices.take_over:
            for file in steps.present_files:
                if not self._deployment.owns(file):
                    raise CliError(
                        f"the {file.kind} {file.spec['Name']} exists outside the project: declare it with "
                        "external: true, or use --take-over to replace its content"
                    )
        return steps._replace(services=specs)

    def _private_platforms(self, built: Collection[str], spec: ServiceSpec) -> list[Platform]:
        """Returns the platforms of a service's image if it is pulled with the user's credentials, which the
        managers do not have yet. ``built`` are the images that the project builds.
        """
        image = with_tag(image_of(spec))
        if not self._choices.with_registry_auth or image in built:
            return []
        return self._images.resolver.platforms(image, registry_auth(image))

    def _service_requests(
        self, specs: dict[str, ServiceSpec], policies: dict[str, str]
    ) -> dict[str, ServiceRequest]:
        """Returns the request of each service that may be deployed, by name, with its image resolved. ``policies``
        says for each service when to ask the registry.
        """
        project, choices = self._project, self._choices
        built = _built_images(project, specs.values())
        pulled = {}
        if choices.may_pull_builds:
            deployed, recorded = self._deployment.services.values(), self._images.recorded.values()
            pulled = policies_without_build(project, deployed, recorded, choices.resolve_image)
        absent = choices.left_out - self._deployment.services.keys()
        joined = owners(self._deployment.services)
        # A service that stays as it is still pulls, for the next ``up``.
        kept = set(self._deployment.services if choices.keep_existing else ())
        pull_policies = {
            service_name(project.name, key): service.get("pull_policy", "")
            for key, service in project.model["services"].items()
        }
        wanted = []
        for name, spec in specs.items():
            if name in choices.left_out:
                continue
            image = with_tag(image_of(spec))
            policy = pulled.get(image, "never") if image in built else choices.resolve_image or policies[name]
            if name in kept and policy != "always":
                continue
            auth = registry_auth(image_of(spec)) if choices.with_registry_auth else ""
            # The swarm keeps pyswarm's own options if an update lacks their key, but here the file decides.
            spec = {"Pyswarm": {}, **spec, "TaskTemplate": {"Pyswarm": {}, **spec["TaskTemplate"]}}
            if name in joined:
                # A sidecar keeps running when its profile is not active.
                spec["Labels"] = {**spec["Labels"], HAS_SIDECARS_LABEL: "true"}
            if dependencies := spec["Pyswarm"].get("DependsOn"):
                awaited = [dependency for dependency in dependencies if dependency["Service"] not in absent]
                spec["Pyswarm"] = {**spec["Pyswarm"], "DependsOn": awaited}
            is_pinned = name in self._pinned_services
            wanted.append(
                WantedService(spec, policy, auth, image in built, is_pinned, pull_policies.get(name, ""))
            )
        requests = self._images.requests(wanted)
        for name in (service.spec["Name"] for service in wanted if service.is_built):
            requests[name] = marked_if_pulled(requests[name])
        return {name: request for name, request in requests.items() if name not in kept}

    def _change(
        self,
        name: str,
        before: ProjectSnapshot,
        network_names: dict[str, str],
        contents: ContentChanges,
        rerun: str,
    ) -> ServiceChange | None:
        """Returns how the service ``name`` has to change, or None if it is up to date. ``rerun`` is a reason to
        restart its tasks even if its spec is unchanged, or empty. A scheduled job is not restarted for such a
        reason.
        """
        request, service = self._requests[name], before.services.get(name)
        request = request._replace(spec=with_moves(request.spec, self.moves[name]))
        change = service_change(request, service, network_names, contents)
        if service is None or change.action != "update":
            return change
        reasons = list(change.reasons)
        # Any update makes a job run again. It gets the credentials with its next change.
        if self._choices.with_registry_auth and not is_complete_job(service, before):
            reasons.append("registry credentials")
        why = "--force-recreate" if name in self._choices.forced else halted(service, before) or rerun
        why = why or awaits_former_ports(service, before, request.spec.get("Labels", {}))
        # A forced update would run a scheduled job now.
        if why and not ((is_scheduled(service) and has_schedule(service["Spec"])) or has_schedule(request.spec)):
            reasons.append(f"restart: {why}")
            template = request.spec["TaskTemplate"]
            forced: TaskSpec = {**template, "ForceUpdate": template.get("ForceUpdate", 0) + 1}
            request = request._replace(spec={**request.spec, "TaskTemplate": forced})
        return change._replace(request=request, reasons=reasons) if change.differences or reasons else None

    def _require_no_bypass(self, changed: Mapping[str, ServiceChange], before: ProjectSnapshot) -> None:
        """Raises CliError for a published port that bypasses the protection of a domain, if the leader's check of
        the ``changed`` services would miss it: its service is unchanged, or Docker Compose still holds the port.
        """
        specs = [request.spec for request in self._requests.values() if may_bypass(request.spec)]
        if self._choices.move_in is not None and self._choices.move_in.ports:
            require_no_bypass_in_new(specs, before.services)
        unchanged = [spec for spec in specs if spec["Name"] not in changed]
        if unchanged and not self._choices.keep_existing:
            stack = self._stack._replace(services=unchanged, networks=[])
            self._deployment.check(stack, self._files, [], kept={file.key for file in self._files})

    def _require_free_names(self, names: list[str], networks: list[Network]) -> None:
        """Raises CliError if the project needs a name that a network or service outside the project already has.
        ``names`` are the services that are to be created, and ``networks`` are all networks of the swarm.

        This cannot be left to the leader's check of the stack. The leader would accept such a service as an update
        of the existing service, and its error for a network does not say what to do.
        """
        wanted = {spec["Name"] for spec in self._stack.networks}
        for network in networks:
            if network["Name"] in wanted and (network["Labels"] or {}).get(STACK_LABEL) != self._project.name:
                raise CliError(
                    f"the network {network['Name']} exists outside the project: declare it with external: true"
                )
        if not names:
            return
        for service in self._client.listed("services", {"name": [f"{self._project.name}_"]}):
            if (name := service["Spec"]["Name"]) in names:
                raise CliError(
                    f"the service {name} exists outside the project: remove it, or choose a name with -p"
                )

    def _warnings(self, networks: list[Network], orphaned: list[Service]) -> Iterator[str]:
        """Yields the warnings about services that the Compose files no longer define, and about networks that
        exist with other settings.

        A network with other settings raises CliError instead, unless existing services are to stay as they are.
        """
        if orphaned and not self._choices.remove_orphans:
            names = ", ".join(service["Spec"]["Name"] for service in orphaned)
            yield f"the files no longer define {names}; 'compose up --remove-orphans' removes such services"
        for line in changed_networks(self._project, self._stack.networks, networks):
            if not self._choices.keep_existing:
                raise CliError(line)
            yield line


def service_change(
    request: ServiceRequest, service: Service | None, network_names: Mapping[str, str], contents: ContentChanges
) -> ServiceChange:
    """Returns what a request changes in a service, which is None if it does not exist yet. An update without
    differences and reasons changes nothing.
    """
    if service is None:
        return ServiceChange("create", request, [], [])
    found = differences(service["Spec"], request.spec, network_names)
    is_rebuilt = request.spec["Name"] in contents.rebuilt
    is_new = is_rebuilt or image_of(request.spec) != image_of(service["Spec"])
    if mode_of(service["Spec"]) != mode_of(request.spec):
        return ServiceChange("replace", request, found, [], is_new)
    outdated = contents.outdated_in(service["Spec"])
    reasons = [f"new content of {kind} {file}" for kind, file in outdated]
    if is_rebuilt and image_of(request.spec) == image_of(service["Spec"]):
        reasons.append(f"new build of {image_of(request.spec)}")
    return ServiceChange("update", request, found, reasons, is_new, has_new_content=bool(outdated))


def _built_images(project: Project, specs: Iterable[ServiceSpec]) -> set[str]:
    """Returns the tagged names of the images that the project builds for these services."""
    services = project.model["services"]
    names = {service_name(project.name, key) for key, service in services.items() if "build" in service}
    return {with_tag(image_of(spec)) for spec in specs if spec["Name"] in names}


def _needed_files(files: list[StackFile], specs: list[ServiceSpec], left_out: Collection[str]) -> list[StackFile]:
    """Returns those of the secrets and configs in ``files`` that a service uses which is not ``left_out``.
    Updating any other would restart a service that is left out.
    """
    specs = [spec for spec in specs if spec["Name"] not in left_out]
    used = {key for spec in specs for key, _ in references_in(spec)}
    used |= {("secret", spec["Labels"].get(label, "")) for spec in specs for label in DOMAIN_SECRET_LABELS}
    return [file for file in files if file.key in used]
