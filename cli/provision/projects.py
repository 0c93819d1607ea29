"""Lists the projects that Docker Compose has on new hosts, each with the ``compose up --move-in`` command by which
the swarm takes it over.
"""

import posixpath
from collections.abc import Callable, Iterator, Sequence

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.move_in.hosts import foreign_hosts
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import table, warn
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.foreign import COMPOSE_DIRECTORY_LABEL, ForeignContainer, ForeignHost

_FILES_LABEL = "com.docker.compose.project.config_files"
_ENV_FILES_LABEL = "com.docker.compose.project.environment_file"
_ADVICE = (
    "",
    "These projects of Docker Compose stay as they are. To move one in, run its command in a copy of its",
    "directory, or there if the host is a manager. Do not run 'docker compose down' first.",
    "",
)


def print_projects(client: Client, say: Callable[[str], None], node_id: str = "") -> None:
    """Prints the projects that Docker Compose has on the swarm's hosts, each with the ``compose up --move-in``
    command by which the swarm takes it over.

    With ``node_id``, only that node's projects are printed. The hosts have joined already, so a failure is only a
    warning.
    """
    try:
        hosts = [host for host in foreign_hosts(client) if node_id in ("", host.id)]
    except CliError as exc:
        warn(None, [f"cannot look for projects of Docker Compose: {exc}"])
        return
    failures = [f"{host.hostname}: {host.error}" for host in hosts if host.error]
    warn(None, [f"cannot look for projects of Docker Compose on {failure}" for failure in failures])
    if rows := list(project_rows(hosts)):
        for line in (*_ADVICE, *table([["HOST", "DIRECTORY", "COMMAND"], *rows]).splitlines()):
            say(line)


def project_rows(hosts: Sequence[ForeignHost]) -> Iterator[list[str]]:
    """Yields a table row for each project of Docker Compose: its host, its directory, and the ``compose up
    --move-in`` command by which the swarm takes it over.
    """
    for host in hosts:
        # A container that runs was made by a later command than one that was left behind.
        ordered = sorted(host.containers, key=lambda container: container.is_running)
        by_project = {container.project: container for container in ordered if container.project}
        for name, container in sorted(by_project.items()):
            yield [host.hostname, container.labels.get(COMPOSE_DIRECTORY_LABEL, ""), _command(name, container)]


def _command(project: str, container: ForeignContainer) -> str:
    """Returns the ``pyswarm compose up --move-in`` command for a project, with the files that Docker Compose was
    given.

    Paths inside the project's directory are relative, so that the command also works in a copy of the directory.
    """
    directory = container.labels.get(COMPOSE_DIRECTORY_LABEL, "")

    def paths(label: str) -> list[str]:
        return [path.removeprefix(f"{directory}/") for path in container.labels.get(label, "").split(",") if path]

    files = paths(_FILES_LABEL)
    options = [option("-p", project), *(option("-f", path) for path in files)]
    options += [option("--env-file", path) for path in paths(_ENV_FILES_LABEL) if path != ".env"]
    if files and posixpath.dirname(files[0]):
        options.append(option("--project-directory", "."))
    return command_line("pyswarm compose", *options, "up", option("--move-in"))
