"""``pyswarm compose up --move-in``: the steps around the deployment, in their order."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn

from click import Abort
from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.down import remove_project
from pyswarm.cli.commands.compose.selection import Selection, checked_project, selection_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.history.record import repeated
from pyswarm.cli.deploy.move_in.backup import back_up
from pyswarm.cli.deploy.move_in.bridges import SharedBridges
from pyswarm.cli.deploy.move_in.guard import LeftBridge, query_of, remove_bridges, require_vacated, silent_hosts
from pyswarm.cli.deploy.move_in.mounts import with_moved_data
from pyswarm.cli.deploy.move_in.old_project import OldProject
from pyswarm.cli.deploy.move_in.plan import MovePlan, plan_lines, plan_move, prepare
from pyswarm.cli.deploy.move_in.record import Move, load_move, save_move, unfinished_move
from pyswarm.cli.deploy.move_in.survey import survey
from pyswarm.cli.deploy.move_in.way_back import go_back
from pyswarm.cli.deploy.plan import Planner
from pyswarm.cli.deploy.stack.takeover import Takeover
from pyswarm.cli.parsing.base import is_confirmed
from pyswarm.cli.shared.errors import CliError, Detached, NoDaemon, ReportedError, UsageError
from pyswarm.cli.shared.output import emit, emit_lines, note, warn
from pyswarm.common.docker.ownership import is_network_of_project
from pyswarm.common.text import escaped

#: These would leave a part of the project behind, or change its images.
_INCOMPATIBLE = {"services": "SERVICE", "no_recreate": "--no-recreate", "take_over": "--take-over"}


@contextmanager
def moving_in(client: Client, options: dict[str, Any], command: str, *, asks: bool) -> Iterator[Selection]:
    """Yields what is to be deployed and waited for. If that fails, the old project runs again. ``options`` are
    those of ``plan_options``, and ``command`` is ``up`` as it was typed, without its own options."""
    for key, name in _INCOMPATIBLE.items():
        if options[key]:
            raise UsageError(f"--move-in and {name} are incompatible")
    if options["pull"] == "always":
        raise UsageError("--move-in keeps the images that run: use --pull always afterwards")
    project = checked_project(options)
    earlier = load_move(client, project.name)
    mover = _Mover(client, project.name, has_begun=earlier is not None and not earlier.is_finished)
    try:
        with mover.moving(project, options, asks=asks) as selection:
            yield selection
    except (CliError, Detached, KeyboardInterrupt, Abort):
        if mover.is_unfinished:
            note(unfinished_move(project.name, command))
        raise


class _Mover:
    """Stops the old project, and brings it back. While ``is_unfinished``, the record says so too."""

    def __init__(self, client: Client, name: str, *, has_begun: bool) -> None:
        self._client, self._name = client, name
        self.is_unfinished = has_begun

    @contextmanager
    def moving(self, project: Project, options: dict[str, Any], *, asks: bool) -> Iterator[Selection]:
        """As ``moving_in``."""
        client = self._client
        found = survey(client, project)
        if isinstance(found, Move):
            self._finish(project, found)
            yield selection_of(with_moved_data(project, replace(found, is_finished=True).moved_in), options)
            return
        project, translation, choices = selection_of(with_moved_data(project, found.move.moved_in), options)
        plan = plan_move(client, found, project, translation)
        bridges = SharedBridges(client, plan.project, found.move, found.hosts)
        names = frozenset(bridge["Name"] for bridge in found.move.bridges)
        choices = choices._replace(
            takeover=Takeover(partial(self._vacate, plan, bridges), plan.ports, names, bridges.external),
            resolve_image="never" if options["pull"] == "never" else None,
        )
        if not found.is_resumed:
            # So that a refusal comes before the question.
            Planner(client, plan.project, plan.translation, choices).plan()
        warn(None, list(silent_hosts(found.hosts, project.name)))
        emit_lines((*plan_lines(plan), *bridges.plan_lines()))
        if asks and not is_confirmed(client):
            raise CliError("nothing was changed")
        try:
            prepare(client, plan)
            yield Selection(plan.project, plan.translation, choices)
        except CliError as exc:
            if isinstance(exc, NoDaemon) or not self.is_unfinished:
                raise
            self._go_back(plan, exc)
        bridges.attach_standalone()
        back_up(client, project.name)
        self._finish(project, found.move)
        emit(escaped(f"{self._name} has moved in. 'docker compose up' would now start it twice on the same data."))

    def _vacate(self, plan: MovePlan, bridges: SharedBridges) -> None:
        host = plan.survey.host
        save_move(self._client, self._name, plan.survey.move)
        self.is_unfinished = True
        OldProject(self._client, plan.project, plan.survey.move).stop()
        require_vacated(self._client, host, query_of(plan.translation))
        # Also those on which others have stopped containers: the overlay networks may need their subnets.
        own = (network for network in host.networks if is_network_of_project(network.labels, self._name))
        remove_bridges(self._client, [LeftBridge(host, network) for network in own])
        bridges.convert()

    def _go_back(self, plan: MovePlan, failure: CliError) -> NoReturn:
        client, found = self._client, plan.survey
        if not isinstance(failure, ReportedError):
            note(f"{failure.prefix}{failure}")
        # A client that has slept has lost the lock, and the old containers may be gone.
        if (record := repeated(lambda: load_move(client, self._name))) is not None and record.is_finished:
            self.is_unfinished = False
            raise CliError(f"another command has finished the move of {self._name} meanwhile")
        try:
            emit(escaped(f"Going back to Docker Compose on {found.host.hostname}"))
            if any(listed(client, kind, self._name) for kind in ("services", "networks", "secrets", "configs")):
                remove_project(client, self._name)
            outcome = go_back(client, plan.project, found.move, found.hosts)
        except CliError as exc:
            why = f": {exc}" if str(exc) else ""
            raise CliError(f"the move has failed, and so has the way back{why}") from exc
        self.is_unfinished = False
        raise CliError(outcome)

    def _finish(self, project: Project, move: Move) -> None:
        """The record comes first: without some of the old containers, there is no way back."""
        save_move(self._client, self._name, replace(move, is_finished=True))
        self.is_unfinished = False
        ready = (node["ID"] for node in self._client.listed("nodes") if node["Status"]["State"] == "ready")
        if move.node_id in ready:
            OldProject(self._client, project, move).remove()
