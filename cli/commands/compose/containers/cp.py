"""The command ``pyswarm compose cp``, which copies files between a service's containers and the local machine."""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.new_tasks import index_option, new_tasks, of_replica
from pyswarm.cli.commands.compose.project import ComposeOption
from pyswarm.cli.commands.compose.targets import targets
from pyswarm.cli.commands.service.cp import copy_into, copy_out, parse_place
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import note
from pyswarm.cli.tasks.running import NotRunning, RunningTask
from pyswarm.cli.tasks.states import exit_code_of


@command("cp", "pyswarm compose cp web:/var/log/app.log .\npyswarm compose cp ./site web:/usr/share/nginx")
@click.argument("source", metavar="SOURCE")
@click.argument("target", metavar="TARGET")
@click.option("--all", "one_offs", cls=ComposeOption, is_flag=True, help="Include the jobs of 'compose run'")
@click.option("-a", "--archive", "keep_owner", is_flag=True, help="Archive mode (copy all uid/gid information)")
@click.option("-L", "--follow-link", is_flag=True, help="Follow a symbolic link in SOURCE")
@index_option
@pass_client
def cp(client: Client, source: str, target: str, one_offs: bool, index: int | None, **how: bool) -> None:
    """Copy files from a service's first task, or into all its tasks.

    One argument is SERVICE:PATH. The other is a local path, or "-" for a tar archive on STDIN or STDOUT.
    """
    if not source or not target:
        raise CliError(f"{'destination' if source else 'source'} can not be empty")
    (source_key, source_path), (target_key, target_path) = parse_place(source), parse_place(target)
    if source_key and target_key:
        raise CliError("copying between services is not supported: copy to this host first")
    if source_key:
        task = _tasks(client, source_key, index, one_offs=one_offs, is_source=True)[0]
        copy_out(client, task, source_path, target_path, **how)
        note(f" {task.name} Copied {task.name}:{source_path} to {target_path}")
    elif target_key:
        tasks = _tasks(client, target_key, index, one_offs=one_offs, is_source=False)
        if source_path == "-" and len(tasks) > 1:
            raise CliError("STDIN can be copied into one task only: choose it with --index")
        copy_into(client, source_path, tasks, target_path, **how)
        for task in tasks:
            note(f" {task.name} Copied {source_path} to {task.name}:{target_path}")
    else:
        raise CliError("unknown copy direction: one argument must be SERVICE:PATH")


def _tasks(client: Client, key: str, index: int | None, *, one_offs: bool, is_source: bool) -> list[RunningTask]:
    """Returns the tasks to copy from (``is_source``) or into, of the service that the Compose files call ``key``.
    ``index`` selects one replica. With ``one_offs`` and no ``index``, the running tasks that ``compose run`` has
    started for the service are added.

    If no task runs, a container that has exited can be a source. It cannot be a target, as the next start makes a
    new container.
    """
    try:
        tasks = new_tasks(client, key, index, every=not is_source)[1]
    except NotRunning:
        found = targets(client, [key])
        (service,), snapshot = found.services, found.snapshot
        exited = [task for task in snapshot.latest(service) if exit_code_of(task) is not None]
        tasks = of_replica(service, snapshot, exited, index) if is_source else []
        if not tasks:
            raise
    if one_offs and not index:
        found = targets(client, [key], one_offs=True)
        jobs = [job for job in found.services if job["ID"] != tasks[0]["ServiceID"]]
        tasks += [task for job in jobs for task in found.snapshot.running(job)]
    return [RunningTask.of(task) for task in tasks]
