"""Plans the return of a Compose project to an earlier deployment (a recorded run of ``compose up``, or an earlier
rollback). Pure.

- The plan compares the swarm's state with the recorded deployment, so an interrupted rollback continues with what
  is left.
- Each service gets its recorded spec, except for the access restrictions, data mounts and other parts of the
  present spec that ``kept.py`` keeps.
- The project's own secrets and configs get their recorded content, with two exceptions if they still exist. The
  certificates and passwords of domains always keep their present content. The secrets that the user has declared
  keep it unless the volumes' data goes back too.
- No job runs, and neither does a service that has run to its end in that deployment (``ended.py``).
- Services that were added since are removed last, or first if another service needs their ports, domains or
  volumes.
- A rollback is refused if it needs the name of a service, secret or config that exists outside the project. A
  rollback without data is also refused if it would create a service whose data has gone to a renamed service.
"""

from collections.abc import Iterator, Mapping, Sequence
from graphlib import TopologicalSorter

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import DOMAIN_LABEL
from pyswarm.common.docker.secret_versions import split_name, version_id
from pyswarm.common.docker.secrets_configs import FileKind, file_uses
from pyswarm.common.domains.labels import PROXY_PORTS, read_spec
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.services.domain_bypass import image_ports_of, without_new_bypass
from pyswarm.common.services.service_versions import with_canary_settings
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.common.types.deployment import Deployment, DeploymentFile, FileStep, RollbackPlan, ServiceStep
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.deployed import has_same_content
from pyswarm.manager.tasks.deployments import kept
from pyswarm.manager.tasks.deployments.ended import ended_in
from pyswarm.manager.tasks.deployments.health import has_completed
from pyswarm.manager.tasks.deployments.history import (
    awaiting_data,
    history_of,
    is_of_project,
    is_settling,
    rollback_target,
)
from pyswarm.manager.tasks.deployments.snapshot import (
    FileName,
    as_recorded,
    credentials_of,
    domain_secrets,
    files_of,
    name_of,
    newest_named,
    services_of,
)
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted


def plan_rollback(view: View, project: str, number: int, *, with_data: bool) -> RollbackPlan:
    """Returns the steps that take a Compose project back to its deployment ``number``. ``with_data`` says that the
    volumes' data goes back too.

    Number 0 usually stands for the last healthy deployment before the newest one. After an unsuccessful rollback
    to a healthy deployment, 0 stands for that deployment again. With ``with_data`` after a rollback without data,
    0 stands for the deployment to which that rollback has returned (``awaiting_data``).

    Raises NotFound if the project has no such deployment, and FailedPrecondition if the rollback is impossible,
    for example because it needs the name of a service that exists outside the project.
    """
    history = history_of(view, project)
    if with_data and not number:
        number = awaiting_data(history)
    target = find_target(history, project, number)
    later = [deployment for deployment in history if deployment.number > target.number]
    present = services_of(view, project)
    present_specs = {name: as_recorded(view, service.spec) for name, service in present.items()}
    added_names = present_specs.keys() - {spec.name for spec in target.spec.services}
    added = [present_specs[name] for name in sorted(added_names)]
    gained = _gained_domains_and_ports(target.spec.services, present_specs)
    wanted = []
    for spec in target.spec.services:
        owned = _domains_and_ports(spec)
        successors = [present_specs[name] for name in sorted(gained) if gained[name] & owned]
        returning = _wanted_spec(spec, present_specs.get(spec.name), successors, with_data=with_data)
        for now in [present_specs[spec.name]] if spec.name in present else successors:
            image_ports = image_ports_of(view.tasks.by_service(present[now.name].id))
            returning = without_new_bypass(returning, now, image_ports)
        if spec.name not in present and not successors:
            returning = without_new_bypass(returning, ServiceSpec(), ())  # none of its ports is open now
        wanted.append(returning)
    created = [spec.name for spec in wanted if spec.name not in present]
    _require_free(view, created, () if with_data else later)
    files, steps, rotated = _steps(view, target, wanted, present, with_data=with_data)
    ended = target.ended if later else ended_in(view, target)
    taken = {claim for step in steps for claim in _claims(step.wanted) - _claims(step.present)}
    notes = list(_notes(target, wanted, rotated))
    if not with_data:
        notes += _data_changes(later)
    running = [spec.name for spec in wanted if spec.name not in target.spec.stopped]
    return RollbackPlan(
        number=target.number,
        commit=target.note.commit,
        backups=target.backups,
        networks=tuple(spec for spec in target.spec.networks if view.networks.by_name(spec.name) is None),
        files=tuple(files),
        services=tuple(sorted(_dependencies_first(steps), key=_sort_key)),
        removed_first=tuple(spec.name for spec in added if _claims(spec) & taken),
        removed_last=tuple(spec.name for spec in added if not _claims(spec) & taken),
        running=tuple(running),
        ended=tuple(sorted(ended)),
        notes=tuple(notes),
    )


def to_store(view: View, step: ServiceStep) -> ServiceSpec:
    """Returns the service spec to store for one step of a Compose project's rollback: ``step.wanted`` with the ids
    of its secrets and configs filled in.

    A secret or config that does not exist yet gets a placeholder id. An existing service keeps its count of forced
    updates. It gets the flag ``image_rebuilt`` if it returns to other content under the same image name, so that
    its tasks are replaced.
    """

    def file_id(kind: FileKind, name: str) -> str:
        base, number = split_name(name)
        found = (view.secrets if kind == "secret" else view.configs).by_name(base)
        return f"new-{kind}-{name}" if found is None else version_id(found.id, number or 1)

    spec, container = step.wanted, step.wanted.task_template.container_spec
    container = replace(
        container,
        secrets=tuple(replace(ref, secret_id=file_id("secret", ref.secret_name)) for ref in container.secrets),
        configs=tuple(replace(ref, config_id=file_id("config", ref.config_name)) for ref in container.configs),
    )
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    if step.is_created or (service := view.services.by_name(spec.name)) is None:
        return spec
    extras, template = service.spec.pyswarm, service.spec.task_template
    is_other_build = spec.image == service.spec.image and spec.pyswarm.image_key != extras.image_key
    return replace(
        spec,
        task_template=replace(spec.task_template, force_update=template.force_update),
        pyswarm=replace(spec.pyswarm, image_rebuilt=extras.image_rebuilt or is_other_build),
    )


def to_start(view: View, plan: RollbackPlan) -> list[str]:
    """Returns the names of the stopped services that are to run after a rollback, each after its dependencies. A
    service waits only for dependencies that are no longer stopped.
    """
    services = filter(None, map(view.services.by_name, plan.running))
    stopped = (service.spec for service in services if service.stopped is not None)
    graph = {spec.name: [needed.service for needed in spec.pyswarm.depends_on] for spec in stopped}
    return [name for name in TopologicalSorter(graph).static_order() if name in graph]


def releasing_specs(view: View, plan: RollbackPlan) -> list[ServiceSpec]:
    """Returns the specs to store before the plan's steps, so that a rollback can undo an exchange of ports,
    domains or fixed addresses. Each is a service's present spec, without what an earlier step takes from it.
    """
    found = []
    taken: set[str] = set()
    for step in plan.services:
        service = None if step.is_created else view.services.by_name(step.wanted.name)
        needed = (_claims(step.present) - _claims(step.wanted)) & taken
        if service is not None and (spec := _without(service.spec, needed)) != service.spec:
            found.append(spec)
        taken |= _claims(step.wanted) - _claims(step.present)
    return found


def _without(spec: ServiceSpec, claims: set[str]) -> ServiceSpec:
    """Returns the spec without the ports and fixed addresses in ``claims``, and without its domains if ``claims``
    has one of them or a port of the proxy.
    """
    if (endpoint := spec.endpoint_spec) is not None:
        ports = tuple(port for port in endpoint.ports if f"{port.published_port}/{port.protocol}" not in claims)
        spec = replace(spec, endpoint_spec=replace(endpoint, ports=ports))
    template = spec.task_template
    networks = tuple(replace(n, ipv4_address="") if n.ipv4_address in claims else n for n in template.networks)
    container = template.container_spec
    if claims & {*map(str, read_spec(spec).domains), *(f"{port}/tcp" for port in PROXY_PORTS)}:
        spec = replace(spec, labels=_without_domains(spec.labels))
        container = replace(container, labels=_without_domains(container.labels))
    return replace(spec, task_template=replace(template, networks=networks, container_spec=container))


def _without_domains(labels: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in labels.items() if not f"{key}.".startswith(f"{DOMAIN_LABEL}.")}


def find_target(history: Sequence[Deployment], project: str, number: int) -> Deployment:
    """Returns the deployment ``number`` of a Compose project's history or, for 0, the one to which a rollback
    leads by default, usually the last healthy one before the newest.

    Raises NotFound if the history is empty or lacks the number. Raises FailedPrecondition if there is no default,
    or if the deployment was interrupted before its services were recorded.
    """
    if not history:
        raise NotFound(f"{project} has no history: it begins with the next deployment")
    if is_of_project(history):
        hint = f"{quoted_command('pyswarm compose', option('-p', project), 'history')} lists the deployments"
    else:
        hint = f"{quoted_command('pyswarm stack history', project)} lists the deployments"
    if number:
        found = next((deployment for deployment in history if deployment.number == number), None)
    else:
        found = rollback_target(history)
    if found is None and number:
        raise NotFound(f"{project} has no deployment {number}: {hint}")
    if found is None:
        raise FailedPrecondition(f"no earlier deployment of {project} was healthy, so give a number: {hint}")
    if is_settling(found):
        raise FailedPrecondition(f"deployment {found.number} is the present one, and is not recorded yet: {hint}")
    if not found.spec.services:
        raise FailedPrecondition(f"deployment {found.number} was interrupted before it was recorded: {hint}")
    return found


def _steps(
    view: View,
    target: Deployment,
    wanted: Sequence[ServiceSpec],
    present: Mapping[str, Service],
    *,
    with_data: bool,
) -> tuple[list[FileStep], list[ServiceStep], set[str]]:
    """Returns the steps that take a Compose project from its ``present`` services to the ``wanted`` specs, in a
    rollback to the deployment ``target``.

    The result has three parts: the steps for secrets and configs, the steps for services, and the names of the
    secrets that keep their present content although ``target`` recorded another.
    """
    copies = {name_of(file): file for file in filter(None, map(view.deployment_files.get, target.spec.files))}
    staying = domain_secrets([*wanted, *(service.spec for service in present.values())])
    if not with_data:
        staying |= credentials_of(wanted)
    used = files_of(wanted)
    files, rotated = _file_steps(view, {name: copies[name] for name in sorted(used & copies.keys())}, staying)
    returning = {name: copy for name, copy in copies.items() if name not in staying}
    steps = [step for spec in wanted if (step := _service_step(view, spec, present.get(spec.name), returning))]
    return files, steps, rotated


def _notes(target: Deployment, wanted: Sequence[ServiceSpec], rotated: set[str]) -> Iterator[str]:
    """Yields a note for the user for each secret, data mount and port that a rollback does not return to what the
    deployment ``target`` has recorded.

    ``wanted`` are the service specs after the rollback, and ``rotated`` are the names of the secrets that keep a
    newer content.
    """
    replaced = {name for _, name in credentials_of(target.spec.services) - credentials_of(wanted)}
    for name in sorted(rotated | replaced):
        yield f"secret {name} was rotated, and keeps its present content"
    for recorded, spec in zip(target.spec.services, wanted, strict=True):
        yield from kept.kept_mounts(recorded, spec)
        yield from kept.kept_addresses(recorded, spec)


def _gained_domains_and_ports(
    recorded: Sequence[ServiceSpec], present_specs: Mapping[str, ServiceSpec]
) -> dict[str, set[str]]:
    """Returns, by the name of each present service, its domains and published ports that it did not have in the
    ``recorded`` specs of an earlier deployment.
    """
    former = {spec.name: _domains_and_ports(spec) for spec in recorded}
    return {name: _domains_and_ports(spec) - former.get(name, set()) for name, spec in present_specs.items()}


def _wanted_spec(
    spec: ServiceSpec, present: ServiceSpec | None, successors: Sequence[ServiceSpec], *, with_data: bool
) -> ServiceSpec:
    """Returns the spec that a service gets in a rollback of its Compose project: the recorded ``spec``, with the
    access restrictions of the ``present`` spec and the node that it names for the service's ports.

    Unless the data goes back too (``with_data``), the present data mounts and credentials stay as well.
    ``present`` is None if the service does not exist. ``successors`` are the services that have taken over a
    domain or port of ``spec``, as a renamed service has. They pass on their access restrictions too.
    """
    for successor in successors:
        spec = kept.with_protection(spec, successor)
    if present is None:
        return spec
    spec = kept.with_data(kept.with_protection(spec, present), present, goes_back=with_data)
    spec = with_canary_settings(kept.with_port_host(spec, present), present)
    return spec if with_data else kept.with_credentials(spec, present)


def _require_free(view: View, created: Sequence[str], later: Sequence[Deployment]) -> None:
    """Raises FailedPrecondition if a rollback cannot create one of the services named in ``created``: a service of
    that name exists outside the project, or one of the ``later`` deployments has given the service's data to a
    service of another name.
    """
    for name in created:
        if view.services.by_name(name) is not None:
            raise FailedPrecondition(f"the service {name} exists outside the project: remove it first")
        renaming = next((deployment for deployment in later if name in deployment.note.renamed), None)
        if renaming is not None:
            raise FailedPrecondition(
                f"{name} would start without its data, which deployment {renaming.number} gave to a service of "
                "another name: run 'pyswarm compose up --keep-data' with the earlier files"
            )


def _file_steps(
    view: View, copies: Mapping[FileName, DeploymentFile], staying: set[FileName]
) -> tuple[list[FileStep], set[str]]:
    """Returns the steps that give secrets and configs the content of their ``copies`` in the project's history,
    and the names of the secrets that keep a different present content because they are in ``staying``.

    Raises FailedPrecondition if a secret or config that would change belongs to another stack or to none.
    """
    steps, rotated = [], set()
    for (kind, name), copy in copies.items():
        newest = newest_named(view, (kind, name))
        if newest is not None and has_same_content(newest.spec, copy.content):
            continue
        if newest is not None and (kind, name) in staying:
            rotated.add(name)
        elif newest is not None and stack_of(newest, view) != copy.project:
            raise FailedPrecondition(f"the {kind} {name} exists outside the project: remove it first")
        else:
            steps.append(FileStep(kind=kind, name=name, is_new=newest is None, copy_id=copy.id))
    return steps, rotated


def _service_step(
    view: View, spec: ServiceSpec, service: Service | None, returning: Mapping[FileName, DeploymentFile]
) -> ServiceStep | None:
    """Returns the step that creates or updates a service so that it has ``spec``, or None if nothing has to
    change.

    ``returning`` are the recorded copies of the secrets and configs whose content goes back.
    """
    if service is None:
        return ServiceStep(wanted=spec)
    present = as_recorded(view, service.spec)
    reasons = []
    for use in file_uses(service.spec.task_template.container_spec):
        copy = returning.get((use.kind, use.name))
        file = file_content(view, use.kind, use.id) if copy else None
        if copy and file and not has_same_content(file.spec, copy.content):
            reasons.append(f"earlier content of {use.kind} {use.name}")
    if is_halted(service):
        reasons.append("its paused update ends")
    elif service.canaries is not None:
        reasons.append("its canaries no longer wait for a promotion")
    if spec.mode.is_job and present.mode.is_job and not has_completed(view, service):
        reasons.append("its unfinished run ends")
    return (
        ServiceStep(wanted=spec, present=present, reasons=tuple(reasons)) if reasons or spec != present else None
    )


def _data_changes(later: Sequence[Deployment]) -> Iterator[str]:
    """Yields a note for the user for each change of data that is recorded in ``later``, the deployments after the
    target of a rollback. Changes that a rollback with data has undone already are left out.
    """
    in_effect: list[Deployment] = []
    for deployment in later:
        if deployment.note.with_data:
            in_effect = [earlier for earlier in in_effect if earlier.number <= deployment.note.rollback_to]
        in_effect.append(deployment)
    for deployment in in_effect:
        for text in deployment.note.data_changes:
            yield f"{text} (deployment {deployment.number})"


def _dependencies_first(steps: Sequence[ServiceStep]) -> list[ServiceStep]:
    """Returns the steps with each service after its dependencies, so that its update finds them changed."""
    by_name = {step.wanted.name: step for step in steps}
    graph = {name: [needed.service for needed in step.wanted.pyswarm.depends_on] for name, step in by_name.items()}
    return [by_name[name] for name in TopologicalSorter(graph).static_order() if name in by_name]


def _sort_key(step: ServiceStep) -> tuple[bool, bool]:
    """Returns the key by which the steps of a rollback are sorted: job services come first, and then the services
    that give up a port, a domain, a volume or a dependency.

    An update would wait for an unfinished job. A port is free, and a dependency makes no cycle, only once the
    other service has given it up.
    """
    before = step.present or step.wanted
    released = _claims(before) - _claims(step.wanted)
    dropped_dependencies = set(before.pyswarm.depends_on) - set(step.wanted.pyswarm.depends_on)
    return not step.wanted.mode.is_job, not (released or dropped_dependencies)


def _domains_and_ports(spec: ServiceSpec) -> set[str]:
    """Returns the service's domains and published ports."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    published = (f"{port.published_port}/{port.protocol}" for port in ports if port.published_port)
    return {*published, *map(str, read_spec(spec).domains)}


def _claims(spec: ServiceSpec | None) -> set[str]:
    """Returns what the service uses that no second service should have at once: its published ports (as
    ``80/tcp``), its domains, its fixed addresses, and the volumes and host paths that it writes to.

    A service with a domain also takes the ports of the swarm's HTTPS proxy. The set is empty for None.
    """
    if spec is None:
        return set()
    written = (mount.source for mount in kept.data_mounts(spec) if not mount.read_only)
    return {
        *_domains_and_ports(spec),
        *written,
        *spec.task_template.fixed_addresses.values(),
        *(f"{port}/tcp" for port in PROXY_PORTS if read_spec(spec).domains),
    }
