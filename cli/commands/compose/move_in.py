"""``pyswarm compose up --move-in``: the steps around the deployment, in their order."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.down import remove_project
from pyswarm.cli.commands.compose.selection import Selection, checked_project, selection_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.backup import back_up
from pyswarm.cli.deploy.move_in.bridges import SharedBridges
from pyswarm.cli.deploy.move_in.guard import left_bridges, remove_bridges, silent_hosts
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.mounts import with_moved_data
from pyswarm.cli.deploy.move_in.old_project import OldProject
from pyswarm.cli.deploy.move_in.plan import MovePlan, plan_lines, plan_move, prepare
from pyswarm.cli.deploy.move_in.record import Move, forget_move, save_move
from pyswarm.cli.deploy.move_in.survey import survey
from pyswarm.cli.deploy.plan import Planner
from pyswarm.cli.deploy.stack.takeover import Takeover
from pyswarm.cli.parsing.base import is_confirmed
from pyswarm.cli.shared.errors import CliError, Detached, NoDaemon, ReportedError, UsageError
from pyswarm.cli.shared.output import emit, emit_lines, note, warn
from pyswarm.cli.tasks.states import has_ended
from pyswarm.common.docker.labels import STACK_LABEL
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
    found = survey(client, project)
    if isinstance(found, Move):
        _finish(client, project, found)
        yield selection_of(with_moved_data(project, replace(found, is_finished=True).moved_in), options)
        return
    project, translation, choices = selection_of(with_moved_data(project, found.move.moved_in), options)
    plan = plan_move(client, found, project, translation)
    mover = _Mover(client, plan)
    choices = choices._replace(
        takeover=mover.takeover, resolve_image="never" if options["pull"] == "never" else None
    )
    if not found.is_resumed:
        # So that a refusal comes before the question.
        Planner(client, plan.project, plan.translation, choices).plan()
    warn(None, list(silent_hosts(found.hosts, project.name)))
    emit_lines((*plan_lines(plan), *mover.bridges.plan_lines()))
    if asks and not is_confirmed(client):
        raise CliError("nothing was changed")
    again = f"'{command} --move-in' continues it"
    try:
        try:
            prepare(client, plan)
            yield Selection(plan.project, plan.translation, choices)
        except CliError as exc:
            if isinstance(exc, NoDaemon) or not mover.has_begun:
                raise
            mover.go_back(exc, again)
        mover.bridges.attach_standalone()
        back_up(client, project.name)
        _finish(client, project, found.move)
    except (NoDaemon, Detached, KeyboardInterrupt):
        if mover.has_begun:
            note(f"The move is not finished, and {project.name} may be down: {again}")
        raise


class _Mover:
    """Stops the old project, and brings it back."""

    def __init__(self, client: Client, plan: MovePlan) -> None:
        self._client, self._survey, self._name = client, plan.survey, plan.project.name
        self._old = OldProject(client, plan.project, plan.survey.move)
        self.has_begun = plan.survey.is_resumed
        self.bridges = SharedBridges(client, plan.project, plan.survey.move, plan.survey.hosts)
        names = frozenset(bridge["Name"] for bridge in plan.survey.move.bridges)
        self.takeover = Takeover(self._vacate, plan.ports, names, self.bridges.external)

    def _vacate(self) -> None:
        save_move(self._client, self._name, self._survey.move)
        self.has_begun = True
        self._old.stop()
        remove_bridges(self._client, left_bridges([self._survey.host], self._name))
        self.bridges.convert()

    def go_back(self, failure: CliError, again: str) -> None:
        """Raises CliError in any case."""
        hostname = self._survey.host.hostname
        if not isinstance(failure, ReportedError):
            note(f"{failure.prefix}{failure}")
        emit(escaped(f"Going back to Docker Compose on {hostname}"))
        try:
            if any(
                listed(self._client, kind, self._name) for kind in ("services", "networks", "secrets", "configs")
            ):
                remove_project(self._client, self._name)
            self._require_exited()
            self.bridges.revert()
            self._old.restore()
            self.bridges.reconnect_others()
        except CliError as exc:
            why = f" ({exc})" if str(exc) else ""
            raise CliError(
                f"the move has failed, and so has the way back{why}: {again}, and tries both again"
            ) from exc
        forget_move(self._client, self._name)
        if not any(container.was_running for container in self._survey.move.containers):
            raise CliError(
                f"{self._name} has not moved in, and is stopped as before: "
                f"'docker compose -p {self._name} start' on {hostname} starts it"
            )
        raise CliError(f"{self._name} has not moved in, and runs with Docker Compose on {hostname} as before")

    def _require_exited(self) -> None:
        """A task on a host that is down may still write to a network file system."""
        hostnames = {host.id: host.hostname for host in self._survey.hosts}
        for task in listed(self._client, "tasks", self._name):
            node_id = task.get("NodeID", "")
            may_write = node_id == self._survey.host.id or task["Spec"]["ContainerSpec"].get("Mounts")
            if node_id and may_write and not has_ended(task):
                raise CliError(f"a task may still run on {hostnames.get(node_id, node_id)}")
        for container in NodeEngine(self._client, self._survey.host.id).get("/containers/json"):
            if (container["Labels"] or {}).get(STACK_LABEL) == self._name:
                raise CliError(f"the container {container['Id'][:12]} still runs on {self._survey.host.hostname}")


def _finish(client: Client, project: Project, move: Move) -> None:
    """The record comes first: without some of the old containers, there is no way back."""
    save_move(client, project.name, replace(move, is_finished=True))
    if any(node["ID"] == move.node_id and node["Status"]["State"] == "ready" for node in client.listed("nodes")):
        OldProject(client, project, move).remove()
