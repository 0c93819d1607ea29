"""Stores and reads the record that ``compose up --move-in`` makes when it takes a project over from Docker
Compose: the data locations and settings that the project keeps, and how to make its old containers run again.

The record is a swarm config without the stack's label, so it outlasts ``down``, as the data does. The only
progress that it stores is whether the move-in has finished. A repeated command finds all other progress on the
hosts.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.project.model import MovedIn, Project
from pyswarm.cli.deploy.move_in.kept_settings import KeptSettings, with_kept_settings
from pyswarm.cli.deploy.move_in.mounts import with_moved_data
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import MOVED_IN_LABEL
from pyswarm.common.volumes.derived_names import derived_name

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig

_MAX_NAME_CHARS = 64


class OldContainer(msgspec.Struct, frozen=True):
    """A container of Docker Compose as it was before the swarm began to take its project over."""

    id: str
    name: str
    service: str
    was_running: bool
    restart_policy: dict[str, Any]
    #: The ``EndpointConfig`` that connects the container again, by the name of the network.
    networks: dict[str, dict[str, Any]]
    was_paused: bool = False


class MoveInRecord(msgspec.Struct, frozen=True):
    """What the swarm stores about a project that it takes over from Docker Compose: the old containers and
    networks, and the data locations and settings that the project keeps.

    ``MovedIn`` describes the fields from ``paths`` to ``aliases``. Records of an earlier release may lack the
    fields after ``is_finished``, so each of those fields needs a default.
    """

    #: The server from which the project has moved in.
    node_id: str
    containers: tuple[OldContainer, ...]
    #: The requests that create the project's networks on the server again.
    bridges: tuple[dict[str, Any], ...]
    paths: dict[str, str]
    volumes: dict[str, dict[str, str]]
    socket_users: tuple[str, ...]
    is_finished: bool = False
    live_paths: tuple[str, ...] = ()
    copied_paths: dict[str, str] = {}
    directory: str = ""
    aliases: dict[str, dict[str, tuple[str, ...]]] = {}
    settings: KeptSettings = KeptSettings()

    @property
    def moved_in(self) -> MovedIn:
        """The fields that are needed to translate the project's Compose files into swarm specs: all except the old
        containers, their networks and ``settings``.
        """
        return MovedIn(
            paths=self.paths,
            volumes=self.volumes,
            socket_users=self.socket_users,
            is_finished=self.is_finished,
            live_paths=self.live_paths,
            copied_paths=self.copied_paths,
            directory=self.directory,
            aliases=self.aliases,
            node_id=self.node_id,
        )


def moved_project(client: Client, project: Project) -> Project:
    """Returns the project with the data locations and settings that it has kept since the swarm took it over from
    Docker Compose. They are loaded from a swarm config.

    A project that was not taken over is returned unchanged.
    """
    move = load_move(client, project.name)
    return project if move is None else with_record(project, move)


def with_record(project: Project, move: MoveInRecord) -> Project:
    """Returns the project as if its Compose files had the data locations and the settings that ``move`` has kept
    from the project's time under Docker Compose.
    """
    return with_kept_settings(with_moved_data(project, move.moved_in), move.settings)


def unfinished_move(project: str, command: str) -> str:
    """Returns the message that taking a project over from Docker Compose is not finished, with the commands that
    continue it and that undo it.

    ``command`` is ``up`` as the user has typed it.
    """
    move_in = quoted_command(command, option("--move-in"))
    down = quoted_command(command.removesuffix(" up"), "down")
    return (
        f"The move is not finished, and {project} may be down: {move_in} continues it, and "
        f"{down} returns to Docker Compose"
    )


def load_move(client: Client, project: str) -> MoveInRecord | None:
    """Returns what the swarm has stored about taking the project over from Docker Compose, or None if there is
    nothing. Raises CliError if the swarm config with that record is damaged.
    """
    config = _find_config(client, project)
    if config is None:
        return None
    return decode_move(base64.b64decode(config["Spec"]["Data"]), config["Spec"]["Name"], project)


def decode_move(data: bytes, config_name: str, project: str) -> MoveInRecord:
    """Decodes the JSON ``data`` of a swarm config into the record of a project's move-in from Docker Compose.
    Raises CliError if the data is damaged.
    """
    try:
        return msgspec.json.decode(data, type=MoveInRecord)
    except UNREADABLE_DATA as exc:
        raise CliError(
            f"the config {config_name}, which says where {project} has its data, cannot be read: {exc}"
        ) from exc


def save_move(client: Client, project: str, move: MoveInRecord) -> None:
    """Stores ``move``, the record of the project's move-in from Docker Compose, in a swarm config, and replaces
    any earlier such record.
    """
    data = base64.b64encode(msgspec.json.encode(move)).decode()
    config = _find_config(client, project)
    if config is None:
        name = derived_name(project, "moved-in", max_chars=_MAX_NAME_CHARS)
        client.post("/configs/create", {"Name": name, "Labels": {MOVED_IN_LABEL: project}, "Data": data})
    elif config["Spec"]["Data"] != data:
        version = str(config["Version"]["Index"])
        client.post(f"/configs/{config['ID']}/update", {**config["Spec"], "Data": data}, version=version, now="1")


def forget_move(client: Client, project: str) -> None:
    """Deletes the swarm config with the record of the project's move-in from Docker Compose, if there is one."""
    config = _find_config(client, project)
    if config is not None:
        client.delete(f"/configs/{config['ID']}")


def _find_config(client: Client, project: str) -> SecretOrConfig | None:
    """Returns the swarm config with the record of the project's move-in from Docker Compose, or None. It is found
    by its label, which only admins may set.
    """
    return next(iter(client.listed("configs", {"label": [f"{MOVED_IN_LABEL}={project}"]})), None)
