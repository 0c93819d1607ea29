"""The steps that ``pyswarm compose up`` takes before and after the deployment for two options: ``--move-in``,
which takes a running project over from Docker Compose with its data, and ``--keep-live``, which mounts a path of
such a project from its old server instead of from a copy.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, NoReturn

from click import Abort
from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.commands.compose.down import remove_project
from pyswarm.cli.commands.compose.group import LACKING_COMMANDS
from pyswarm.cli.commands.compose.selection import Selection, checked_project, selection_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.backup import back_up
from pyswarm.cli.deploy.move_in.guard import LeftBridge, query_of, remove_bridges, require_vacated, silent_hosts
from pyswarm.cli.deploy.move_in.old_project.bridges import SharedBridges
from pyswarm.cli.deploy.move_in.old_project.containers import OldProject
from pyswarm.cli.deploy.move_in.old_project.way_back import go_back
from pyswarm.cli.deploy.move_in.plan.move_plan import MovePlan, plan_move, prepare
from pyswarm.cli.deploy.move_in.plan.text import KEPT_DATA_HEADING, difference_lines, plan_lines, section
from pyswarm.cli.deploy.move_in.record import MoveInRecord, load_move, save_move, unfinished_move, with_record
from pyswarm.cli.deploy.move_in.survey.find import FoundProject, find_project
from pyswarm.cli.deploy.move_in.survey.server_paths import live_spellings, with_live_paths
from pyswarm.cli.deploy.planning.plan import Planner
from pyswarm.cli.deploy.stack.move_in import MoveInResources
from pyswarm.cli.parsing.base import is_confirmed
from pyswarm.cli.shared.errors import CliError, Detached, NoDaemon, ReportedError, UsageError
from pyswarm.cli.shared.messages import advise, conclude
from pyswarm.cli.shared.output import emit, emit_lines, note, warn
from pyswarm.common.docker.ownership import is_network_of_project
from pyswarm.common.text import escaped

#: The options that ``--move-in`` refuses whatever their value, each with its name for the error message.
_INCOMPATIBLE = {"services": "SERVICE", "no_recreate": "--no-recreate", "take_over": "--take-over"}


class MoveRequest(NamedTuple):
    """The command line of ``compose up`` with ``--move-in`` (take the project over from Docker Compose) or
    ``--keep-live`` (mount a path from the project's old server instead of from a copy).
    """

    #: The values of ``plan_options``.
    options: dict[str, Any]
    #: The typed command as far as the word ``up``, for messages.
    command: str
    #: The arguments of ``--keep-live``.
    live_paths: Sequence[str]
    #: Whether the user has to confirm the plan.
    asks: bool


@contextmanager
def moving_in(client: Client, request: MoveRequest) -> Iterator[Selection]:
    """Takes a project over from Docker Compose, for ``compose up --move-in``. Yields the project, its translation
    to a stack and the deployment's options, which the ``with`` block deploys and waits for. Afterwards, Docker
    Compose's old containers are removed if their node is ready.

    If the block fails with a CliError after the old containers were stopped, they are started again, unless the
    daemon has become unreachable or another command has finished the move-in meanwhile.
    """
    for key, name in _INCOMPATIBLE.items():
        if request.options[key]:
            raise UsageError(f"--move-in and {name} are incompatible")
    if request.options["pull"] == "always":
        raise UsageError("--move-in keeps the images that run: use --pull always afterwards")
    project = checked_project(request.options)
    record = load_move(client, project.name)
    mover = _Mover(client, project, request, is_unfinished=record is not None and not record.is_finished)
    try:
        with mover.moving() as selection:
            yield selection
    except (CliError, Detached, KeyboardInterrupt, Abort):
        if mover.is_unfinished:
            advise(unfinished_move(project.name, request.command))
        raise


@contextmanager
def keeping_live(client: Client, request: MoveRequest) -> Iterator[Selection]:
    """Wraps a deployment with ``--keep-live`` but without ``--move-in``. That option makes services mount a path
    from the server on which Docker Compose ran the project, instead of from a copy.

    Yields the project, its translation to a stack and the deployment's options, which the ``with`` block deploys.
    Raises CliError unless the user is an admin and the project was taken over from Docker Compose with
    ``--move-in``.
    """
    if swarm_if_admin(client) is None:
        raise CliError("--keep-live needs the role admin, as it gives services a path of a host")
    if request.options["no_recreate"]:
        raise UsageError("--keep-live and --no-recreate are incompatible")
    project = checked_project(request.options)
    record = load_move(client, project.name)
    if record is None or not record.is_finished:
        raise CliError(f"--keep-live needs --move-in, as {project.name} has not moved in from Docker Compose")
    with _after_move(client, project, record, request) as selection:
        yield selection


@contextmanager
def _after_move(
    client: Client, project: Project, record: MoveInRecord, request: MoveRequest
) -> Iterator[Selection]:
    """Yields what to deploy (the project, its translation to a stack and the options) for a project whose move-in
    from Docker Compose is finished. ``record`` is what the swarm has stored about that move-in.

    If ``--keep-live`` names new paths, they are first stored in the record, so that services mount them from the
    project's old server instead of from copies. The project is then backed up after the deployment.
    """
    record, new_paths = with_live_paths(client, record, live_spellings(project, request.live_paths))
    project, translation, choices = selection_of(client, with_record(project, record), request.options)
    if new_paths:
        translation = translation._replace(storage=translation.storage._replace(home=record.node_id))
        # A refusal must come before the question, and before the record changes.
        Planner(client, project, translation, choices).plan()
        emit_lines(section(KEPT_DATA_HEADING, new_paths))
        emit("The services get the files that are there now, in place of their copies.")
        _confirm(client, request)
        save_move(client, project.name, record)
    yield Selection(project, translation, choices)
    if new_paths:
        back_up(client, project.name)


def _confirm(client: Client, request: MoveRequest) -> None:
    """Asks the user for confirmation if the request says so, and raises CliError if the user declines."""
    if request.asks and not is_confirmed(client):
        raise CliError("nothing was changed")


class _Mover:
    """Takes one project over from Docker Compose (``compose up --move-in``): stops Docker Compose's containers for
    the deployment, and then removes them, or tries to start them again if the deployment fails.
    """

    def __init__(self, client: Client, project: Project, request: MoveRequest, *, is_unfinished: bool) -> None:
        self._client, self._project, self._request = client, project, request
        self._name = project.name
        #: Whether the stored record says that the move has begun and not ended.
        self.is_unfinished = is_unfinished

    @contextmanager
    def moving(self) -> Iterator[Selection]:
        """Plans the move-in of the project from Docker Compose, and yields what the ``with`` block is to deploy.
        Afterwards backs the project up, and removes Docker Compose's old containers if their node is ready. If the
        block raises a CliError other than NoDaemon once the move-in has begun, tries to undo the move-in
        instead.

        If the project was taken over before, removes what is left of those containers, and yields a deployment
        like one without ``--move-in``.
        """
        client, project = self._client, self._project
        found = find_project(client, project, live_spellings(project, self._request.live_paths))
        if isinstance(found, MoveInRecord):
            with _after_move(client, project, self._finish(found), self._request) as selection:
                yield selection
            return
        plan, bridges, selection = self._announce_plan(found)
        _confirm(client, self._request)
        try:
            prepare(client, plan)
            yield selection
        except CliError as exc:
            if isinstance(exc, NoDaemon) or not self.is_unfinished:
                raise
            self._go_back(plan, exc)
        bridges.attach_standalone()
        back_up(client, self._name)
        self._finish(found.move)
        conclude(f"{self._name} has moved in. 'docker compose up' would now start it twice on the same data.")

    def _announce_plan(self, found: FoundProject) -> tuple[MovePlan, SharedBridges, Selection]:
        """Plans the move-in of the project from Docker Compose, and prints the plan. Returns the plan, the bridge
        networks that the project shares with other containers, and what to deploy. Raises CliError if the planning
        finds a reason to refuse the move-in.
        """
        client, options = self._client, self._request.options
        project, translation, choices = selection_of(client, with_record(self._project, found.move), options)
        plan = plan_move(client, found, project, translation)
        bridges = SharedBridges(client, plan.project, found.move, found.hosts)
        bridge_names = frozenset(bridge["Name"] for bridge in found.move.bridges)
        choices = choices._replace(
            move_in=MoveInResources(
                partial(self._vacate, plan, bridges),
                plan.old_ports,
                bridge_names,
                bridges.external,
                stops_containers=True,
            ),
            resolve_image="never" if options["pull"] == "never" else None,
            may_pull_builds=False,
        )
        differences = []
        # The differences of a resumed move were confirmed when it began, and the containers have changed since.
        if not found.is_resumed:
            deployment = Planner(client, plan.project, plan.translation, choices).plan()
            differences = [
                *deployment.warnings,
                *difference_lines(plan, deployment.steps.services, LACKING_COMMANDS),
            ]
            choices = choices._replace(shown_warnings=frozenset(deployment.warnings))
        warn(None, list(silent_hosts(found.hosts, self._name)))
        emit_lines((*plan_lines(plan), *bridges.plan_lines(), *section("These things change too:", differences)))
        return plan, bridges, Selection(plan.project, plan.translation, choices)

    def _vacate(self, plan: MovePlan, bridges: SharedBridges) -> None:
        """Makes room for the project's services, right before the deployment's first change: stores that the
        move-in from Docker Compose has begun, stops Docker Compose's containers, and removes their networks.
        Bridge networks that other containers share are replaced by overlay networks.
        """
        server = plan.found.server
        save_move(self._client, self._name, plan.found.move)
        self.is_unfinished = True
        OldProject(self._client, plan.project, plan.found.move).stop()
        require_vacated(self._client, server, query_of(plan.translation))
        # Bridges on which others have stopped containers go too: the overlay networks may need their subnets.
        own = (network for network in server.networks if is_network_of_project(network.labels, self._name))
        remove_bridges(self._client, [LeftBridge(server, network) for network in own])
        bridges.convert()

    def _go_back(self, plan: MovePlan, failure: CliError) -> NoReturn:
        """Undoes the move-in from Docker Compose after ``failure``: removes the project from the swarm, and
        starts Docker Compose's containers again, unless another command has finished the move-in meanwhile.
        Always raises CliError, whose text says how that went.
        """
        client, found = self._client, plan.found
        # What was to be said about the services in the swarm is outdated by their removal.
        conclude()
        advise()
        if not isinstance(failure, ReportedError):
            note(f"{failure.prefix}{failure}")
        # A client that has slept has lost the lock, and the old containers may be gone.
        record = load_move(client, self._name)
        if record is not None and record.is_finished:
            self.is_unfinished = False
            raise CliError(f"another command has finished the move of {self._name} meanwhile")
        try:
            emit(escaped(f"Going back to Docker Compose on {found.server.hostname}"))
            if any(listed(client, kind, self._name) for kind in ("services", "networks", "secrets", "configs")):
                warn(None, remove_project(client, self._name))
            outcome = go_back(client, plan.project, found.move, found.hosts)
        except CliError as exc:
            reason = f": {exc}" if str(exc) else ""
            raise CliError(f"the move has failed, and so has the way back{reason}") from exc
        self.is_unfinished = False
        raise CliError(outcome)

    def _finish(self, move: MoveInRecord) -> MoveInRecord:
        """Marks the stored record of the move-in from Docker Compose as finished, and returns it. Then removes
        Docker Compose's old containers, if their node is ready. The record comes first, because the move-in
        cannot be undone once some of the containers are gone.
        """
        finished = replace(move, is_finished=True)
        save_move(self._client, self._name, finished)
        self.is_unfinished = False
        ready_ids = (node["ID"] for node in self._client.listed("nodes") if node["Status"]["State"] == "ready")
        if move.node_id in ready_ids:
            OldProject(self._client, self._project, move).remove()
        return finished
