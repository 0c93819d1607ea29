"""Runs the steps of ``compose up`` in their order: plans, builds images, backs up data and deploys."""

from contextlib import nullcontext
from functools import partial
from typing import Literal
from urllib.parse import urlsplit

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.remote.ssh_config import direct_hostname, ipv4_addrs
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.cluster.builds import builds_of
from pyswarm.cli.composefile.cluster.own_names import written_names
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.applying.generated_secrets import deploying_secrets, generate_secrets
from pyswarm.cli.deploy.applying.stopping import start_services, stop_databases
from pyswarm.cli.deploy.current.dependencies import with_dependencies
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.history.notes import describe
from pyswarm.cli.deploy.history.record import Recorder
from pyswarm.cli.deploy.move_in.guard import require_no_other
from pyswarm.cli.deploy.planning.databases import databases_among
from pyswarm.cli.deploy.planning.images import keep_images
from pyswarm.cli.deploy.planning.plan import Choices, Planner, ProjectPlan
from pyswarm.cli.deploy.planning.unapplied import nothing_to_do
from pyswarm.cli.deploy.project_data.capture import DeploymentBackup
from pyswarm.cli.deploy.reporting.addresses import addresses_of, swarm_address
from pyswarm.cli.deploy.stack.declared_names import declare_names
from pyswarm.cli.deploy.storage.data_guard.apply import apply_renames
from pyswarm.cli.shared.output import emit, table, warn
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.cli.specs.domains import warn_if_unavailable
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.text import escaped


def deploy_project(
    client: Client,
    project: Project,
    translation: Translation,
    choices: Choices,
    build: Literal["changed", "always", "never"] = "changed",
    *,
    quiet_build: bool = False,
    recorder: Recorder | None = None,
    backup: DeploymentBackup | None = None,
) -> ProjectPlan:
    """Builds and deploys what has changed, and starts the selected services that are stopped, without waiting for
    tasks. Returns the plan that was carried out.

    Without a ``recorder``, the deployment is not recorded in the project's history. Without a ``backup``, the data
    is not backed up.
    """
    deployed = {service["Spec"]["Name"]: service for service in listed(client, "services", project.name)}
    move_in = choices.move_in or require_no_other(client, project, translation, choices.command, deployed.values())
    choices = choices._replace(move_in=move_in)
    generate_secrets(client, project)
    new_planner = partial(Planner, client, project, translation, choices, resolver=ImageResolver(client))
    planner = new_planner(deployed)
    # The plan is made before the builds too, so that a refusal does not come after minutes.
    plan = planner.plan()
    # ``--keep-data`` removes a renamed service itself, and only its images show which service that is.
    if choices.data.answer != "keep":
        planner.guard_databases(plan)
    if build != "never" and _build_images(client, project, force=build == "always", quiet=quiet_build):
        # Another clone may have deployed its password during the builds.
        generate_secrets(client, project)
        if planner.had_choice_of_hosts:
            # Only now do the managers know which hosts can run the builds.
            planner = new_planner()
        plan = planner.plan()
    moves = dict(planner.moves)
    renames = planner.guard_data(plan)
    if planner.moves != moves and not renames:
        plan = planner.plan()
    backup_ids: tuple[str, ...] = ()
    if backup is not None:
        backup_ids = backup.take(plan, planner.data_risk(plan, renames), has_renames=bool(renames))
    if renames:
        keep_images(client, project.name, plan.before.services.values())
        apply_renames(client, renames, plan.before)
        moves, planner = planner.moves, new_planner()
        planner.moves = moves
        plan = planner.plan()
    warn(None, [escaped(warning) for warning in plan.warnings if warning not in choices.shown_warnings])
    stopped = to_start(plan, translation, choices)
    if recorder is not None and (not plan.is_empty or (recorder.follows_half_done and not choices.is_partial)):
        recorder.begin(describe(project.name, project.directory, plan, renames), backup_ids, from_files=True)
    _declare_names(client, project, translation)
    move_in.vacate()
    stop_databases(client, project.name, databases_among(plan.steps.gone), planner.replaced_databases(plan))
    # Stopped services that depend on a service of the plan are started after the plan is applied. A service waits
    # only for dependencies that are no longer stopped, and an update starts its service.
    services = plan.before.services
    later = [name for name in stopped if not plan.services.keys().isdisjoint(with_dependencies([name], services))]
    start_services(client, plan.before, set(stopped) - set(later))
    with nullcontext() if recorder is None else recorder.applying(), deploying_secrets(client, project):
        planner.apply(plan)
        start_services(client, plan.before, later)
    return plan


def _declare_names(client: Client, project: Project, translation: Translation) -> None:
    """Declares the names of all services in the Compose files, even of those that are not selected or enabled."""
    lasting = [spec for spec in translation.stack.services if ONE_OFF_LABEL not in spec["Labels"]]
    one_offs = {spec["Name"] for spec in translation.stack.services} - {spec["Name"] for spec in lasting}
    names = [name for name in written_names(project) if service_name(project.name, name) not in one_offs]
    declare_names(client, project.name, names, lasting)


def _build_images(client: Client, project: Project, *, force: bool, quiet: bool) -> list[str]:
    if not builds_of(project):
        return []
    # Imported here, as the parser of Dockerfiles is slow to load.
    from pyswarm.cli.deploy.builds.images import build_images

    return build_images(client, project, force=force, quiet=quiet)


def build_mode(*, build: bool, no_build: bool) -> Literal["changed", "always", "never"]:
    """Returns which images ``compose up`` builds: ``never`` for ``--no-build``, else ``always`` for ``--build``,
    else ``changed``.
    """
    if no_build:
        return "never"
    return "always" if build else "changed"


def to_start(plan: ProjectPlan, translation: Translation, choices: Choices) -> list[str]:
    """Returns the names of the selected services that are stopped, and that the plan does not change."""
    names = _selected(translation, choices) - plan.services.keys()
    return [
        name for name, service in sorted(plan.before.services.items()) if name in names and is_stopped(service)
    ]


def unchanged_line(
    project: Project, translation: Translation, choices: Choices, plan: ProjectPlan, *, builds: bool
) -> str:
    """Returns the line to print if ``compose up`` finds nothing to change.

    The line calls the project up to date only if no selected service still has live tasks of an earlier spec, and
    nothing was left out of the comparison, such as services that were not selected, or builds.
    """
    limits = {
        "see the warnings": plan.is_incomplete,
        "only the selected services were compared": choices.is_partial,
        "existing services were not compared": choices.keep_existing,
        "its builds were not compared": not builds
        and any("build" in s for s in project.model["services"].values()),
    }
    applying = (text for text, applies in limits.items() if applies)
    return nothing_to_do(project.name, plan.before, _selected(translation, choices), applying)


def _selected(translation: Translation, choices: Choices) -> set[str]:
    """Returns the swarm names of the project's services that this ``compose up`` deploys: all that are not in
    ``choices.left_out``.
    """
    return {spec["Name"] for spec in translation.stack.services} - choices.left_out


def print_addresses(client: Client, names: list[str], snapshot: ProjectSnapshot) -> None:
    """Prints a table of the domains and published ports at which the services ``names`` are reached, and warns of
    domains that do not work.
    """
    for name in names:
        warn_if_unavailable(client, snapshot.services[name])
    url = client.host.endpoint.url
    host = direct_hostname(url) if url.startswith("ssh://") else urlsplit(url).hostname or ""
    swarm = swarm_address(host, ipv4_addrs(host), snapshot)
    rows = [
        [name, address] for name in names for address in addresses_of(snapshot.services[name], snapshot, swarm)
    ]
    if rows:
        emit("\n" + table([["SERVICE", "ADDRESS"], *rows]))
