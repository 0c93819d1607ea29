"""The command ``pyswarm compose exec``, which runs a command in a container of a project's service."""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.new_tasks import index_option, new_tasks
from pyswarm.cli.commands.compose.process_options import process_options, wants_tty
from pyswarm.cli.commands.service.exec import Process, execute
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.key_values import environment
from pyswarm.cli.tasks.running import RunningTask


@command(
    "exec",
    "pyswarm compose exec web sh\npyswarm compose exec -T db psql -U app < dump.sql",
    context_settings={"allow_interspersed_args": False},
)
@click.argument("service", metavar="SERVICE")
@click.argument("words", metavar="COMMAND [ARG...]", nargs=-1, required=True, type=click.UNPROCESSED)
@process_options
@index_option
@click.option("--privileged", is_flag=True, help="Give extended privileges to the command")
@pass_client
def run(
    client: Client,
    service: str,
    words: tuple[str, ...],
    detach: bool,
    env: tuple[str, ...],
    interactive: bool,
    no_tty: bool,
    tty: bool | None,
    user: str,
    workdir: str,
    index: int | None,
    privileged: bool,
) -> None:
    """Execute a command in a task of a service, on any node. During an update, it waits for a new task."""
    _, tasks = new_tasks(client, service, index)
    process = Process(words, environment(env), user, workdir, privileged)
    running = [RunningTask.of(task) for task in tasks]
    execute(client, running, process, detach=detach, interactive=interactive, tty=wants_tty(tty, no_tty))
