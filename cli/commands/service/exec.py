"""The command ``pyswarm service exec``, which runs a command in a task's container on any node."""

import sys
from typing import Any, NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError, RemoteExit
from pyswarm.cli.shared.key_values import environment, environment_files
from pyswarm.cli.tasks.container.terminal import attach
from pyswarm.cli.tasks.running import RunningTask, running_tasks


class Process(NamedTuple):
    """A command to run in a container, with its environment, user and working directory. An empty setting means
    that of the container.
    """

    words: tuple[str, ...]
    env: list[str]
    user: str
    workdir: str
    privileged: bool


@command(
    "exec",
    "pyswarm service exec -it web sh\n"
    "pyswarm service exec web.3 cat /etc/hosts\n"
    "pyswarm service exec -i db.1 psql -U app < dump.sql",
    # All that follows the task belongs to the command that runs there, options included.
    context_settings={"allow_interspersed_args": False},
)
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("words", metavar="COMMAND [ARG...]", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option("-d", "--detach", is_flag=True, help="Detached mode: run command in the background")
@click.option("--detach-keys", default="", metavar="KEYS", help="Override the key sequence for detaching")
@click.option("-e", "--env", multiple=True, metavar="NAME=VALUE", help="Set environment variables")
@click.option("--env-file", multiple=True, metavar="FILE", help="Read in a file of environment variables")
@click.option("-i", "--interactive", is_flag=True, help="Keep STDIN open even if not attached")
@click.option("--privileged", is_flag=True, help="Give extended privileges to the command")
@click.option("-t", "--tty", is_flag=True, help="Allocate a pseudo-TTY")
@click.option("-u", "--user", default="", metavar="USER", help="Username or UID, and group: NAME|UID[:GROUP|GID]")
@click.option("-w", "--workdir", default="", metavar="DIRECTORY", help="Working directory inside the container")
@pass_client
def run(
    client: Client,
    target: str,
    words: tuple[str, ...],
    detach: bool,
    detach_keys: str,
    env: tuple[str, ...],
    env_file: tuple[str, ...],
    interactive: bool,
    privileged: bool,
    tty: bool,
    user: str,
    workdir: str,
) -> None:
    """Execute a command in a running task, on any node."""
    tasks = running_tasks(client, target)
    process = Process(words, environment_files(env_file) + environment(env), user, workdir, privileged)
    execute(client, tasks, process, detach=detach, interactive=interactive, tty=tty, detach_keys=detach_keys)


def execute(
    client: Client,
    tasks: list[RunningTask],
    process: Process,
    *,
    detach: bool,
    interactive: bool,
    tty: bool,
    detach_keys: str = "",
) -> None:
    """Runs a process in the first of the tasks that still runs, attached to this terminal unless ``detach`` is
    set. Raises RemoteExit if the process exits with another code than 0.
    """
    if interactive and tty and not detach and not sys.stdin.isatty():
        raise CliError("the input device is not a TTY")
    wanted = {
        "Cmd": list(process.words),
        "User": process.user,
        "Privileged": process.privileged,
        "Tty": tty,
        "Env": process.env,
        "WorkingDir": process.workdir,
        "DetachKeys": detach_keys,
        "AttachStdin": interactive and not detach,
        "AttachStdout": not detach,
        "AttachStderr": not detach,
    }
    exec_id = create_process(client, tasks, wanted)
    if detach:
        client.post(f"/exec/{exec_id}/start", {"Detach": True, "Tty": tty})
        return
    try:
        attach(client, exec_id, with_input=interactive, with_tty=tty)
    except KeyboardInterrupt:
        raise RemoteExit(130) from None
    _check_exit(client, exec_id, may_detach=interactive and tty)


def _check_exit(client: Client, exec_id: str, *, may_detach: bool) -> None:
    """Finds out how the process has ended, once its output has ended, and raises RemoteExit if its exit code is
    not 0.

    Raises CliError if the connection broke instead, as the rest of the output is then lost. With ``may_detach``, a
    process that still runs means that the user has typed the detach keys.
    """
    served_by = client.server_pid
    try:
        ended = client.get(f"/exec/{exec_id}/json")
    except DaemonError:
        # A daemon that was restarted does not remember processes on other hosts.
        if client.server_pid == served_by:
            raise
        ended = {"Running": True}
    if client.server_pid != served_by or (ended["Running"] and not may_detach):
        still = ", which may still run" if ended["Running"] else ""
        raise CliError(f"the connection to the command broke{still}: the end of its output is missing")
    if ended["Running"]:
        print("read escape sequence", file=sys.stderr)
    elif ended["ExitCode"]:
        raise RemoteExit(int(ended["ExitCode"]))


def create_process(client: Client, tasks: list[RunningTask], wanted: dict[str, Any]) -> str:
    """Creates an exec instance with the settings ``wanted`` in the first task that still runs, and returns its id.
    A task that has ended since it was listed is skipped.
    """
    for number, task in enumerate(tasks, 1):
        try:
            return str(client.post(f"/containers/{task.container}/exec", wanted)["Id"])
        except DaemonError as exc:
            if exc.status not in (404, 409) or number == len(tasks):
                raise
    raise AssertionError("there is at least one task")
