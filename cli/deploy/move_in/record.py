"""The record of a move: where the project's data is, and how to make its old containers run again.

It is a config without the stack's label, so it outlasts ``down``, as the data does. It holds no progress but the
end: a repeated command finds the rest on the hosts.
"""

import base64
from typing import Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.paths import derived_name
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.deploy.move_in.mounts import with_moved_data
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import MOVED_IN_LABEL

_MAX_NAME_CHARS = 64


class OldContainer(msgspec.Struct, frozen=True):
    """A container of Docker Compose as it was before the move. ``networks`` has, by name, the settings with which
    it is connected again."""

    id: str
    name: str
    service: str
    was_running: bool
    restart_policy: dict[str, Any]
    networks: dict[str, dict[str, Any]]


class Move(msgspec.Struct, frozen=True):
    """``bridges`` are the requests that create the project's networks again. ``MovedIn`` has the rest."""

    node_id: str
    containers: tuple[OldContainer, ...]
    bridges: tuple[dict[str, Any], ...]
    paths: dict[str, str]
    volumes: dict[str, dict[str, str]]
    socket_users: tuple[str, ...]
    is_finished: bool = False

    @property
    def moved_in(self) -> MovedIn:
        """What every later ``up`` needs of it."""
        return MovedIn(self.paths, self.volumes, self.socket_users, self.is_finished)


def moved_project(client: Client, project: Project) -> Project:
    """The project with its data where a move has found it; unchanged if it has not moved in."""
    move = load_move(client, project.name)
    return project if move is None else with_moved_data(project, move.moved_in)


def unfinished_move(project: str, command: str) -> str:
    """Names the two ways out of a move that has begun. ``command`` is ``up`` as it was typed."""
    return (
        f"The move is not finished, and {project} may be down: '{command} --move-in' continues it, and "
        f"'{command.removesuffix(' up')} down' returns to Docker Compose"
    )


def load_move(client: Client, project: str) -> Move | None:
    """The project's record, if it has one. Raises CliError."""
    if (config := _config(client, project)) is None:
        return None
    return decode_move(base64.b64decode(config["Spec"]["Data"]), config["Spec"]["Name"], project)


def decode_move(data: bytes, config_name: str, project: str) -> Move:
    """Returns the record that a config holds. Raises CliError if the config is damaged."""
    try:
        return msgspec.json.decode(data, type=Move)
    except UNREADABLE_DATA as exc:
        raise CliError(
            f"the config {config_name}, which says where {project} has its data, cannot be read: {exc}"
        ) from exc


def save_move(client: Client, project: str, move: Move) -> None:
    """Stores the record, in place of an earlier one."""
    data = base64.b64encode(msgspec.json.encode(move)).decode()
    if (config := _config(client, project)) is None:
        name = derived_name(project, "moved-in", max_chars=_MAX_NAME_CHARS)
        client.post("/configs/create", {"Name": name, "Labels": {MOVED_IN_LABEL: project}, "Data": data})
    elif config["Spec"]["Data"] != data:
        version = str(config["Version"]["Index"])
        client.post(f"/configs/{config['ID']}/update", {**config["Spec"], "Data": data}, version=version, now="1")


def forget_move(client: Client, project: str) -> None:
    """Deletes the record, if there is one."""
    if (config := _config(client, project)) is not None:
        client.delete(f"/configs/{config['ID']}")


def _config(client: Client, project: str) -> Any:
    """Found by its label, which only admins may set."""
    return next(iter(client.listed("configs", {"label": [f"{MOVED_IN_LABEL}={project}"]})), None)
