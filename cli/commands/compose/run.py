"""The command ``pyswarm compose run``, which runs a one-off command in a temporary service that is modelled on one
of the project's services.
"""

import secrets
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed, swarm_if_admin
from pyswarm.cli.commands.compose.process_options import process_options, variables, wants_tty
from pyswarm.cli.commands.compose.project import current_project
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import typed_up
from pyswarm.cli.shared.errors import CliError, DaemonError, RemoteExit, UsageError
from pyswarm.cli.shared.output import emit
from pyswarm.common.docker.image import with_tag

if TYPE_CHECKING:
    from pyswarm.cli.deploy.one_off.job import OneOffJob


@command(
    "run",
    "pyswarm compose run web python manage.py migrate\npyswarm compose run --no-deps --entrypoint sh web",
    context_settings={"allow_interspersed_args": False},
)
@click.argument("service", metavar="SERVICE")
@click.argument("words", metavar="[COMMAND] [ARG...]", nargs=-1, type=click.UNPROCESSED)
@process_options
@click.option("--build", is_flag=True, help="Build images even if their sources have not changed")
@click.option("--entrypoint", metavar="COMMAND", help="Override the entrypoint of the image")
@click.option("--no-build", is_flag=True, help="Do not build images")
@click.option("--no-deps", is_flag=True, help="Do not start the services that it depends on")
@click.option("--quiet-build", is_flag=True, help="Suppress the output of builds")
@click.option("--rm", is_flag=True, help="Remove the job when it ends [true without --detach]")
@click.option("-P", "--service-ports", is_flag=True, help="Publish the service's ports")
@pass_client
def run(client: Client, service: str, words: tuple[str, ...], **options: Any) -> None:
    """Run a one-off command as a job, with a service's image, networks, secrets and volumes."""
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.deploy.one_off.job import OneOffJob, job_key
    from pyswarm.cli.deploy.one_off.task import attach_to, exit_code, follow_log

    detach = options["detach"]
    if detach and options["rm"]:
        raise UsageError(
            "--rm and --detach are incompatible: 'pyswarm service rm' or 'compose down' removes the job"
        )
    project = current_project([service])
    with_input = options["interactive"] and not detach
    is_attached = not detach and _may_attach(client, with_input)
    with_tty = is_attached and wants_tty(options["tty"], options["no_tty"])
    if with_input and with_tty and not sys.stdin.isatty():
        raise CliError("the input device is not a TTY")
    overrides = {**_overrides(project, words, options), "tty": with_tty, "stdin_open": with_input}
    key = job_key(project.name, service, secrets.token_hex(3))
    name = service_name(project.name, key)
    with nullcontext() if detach else _removed_afterwards(client, name):
        # Standard output is the command's alone.
        with redirect_stdout(sys.stderr):
            job = OneOffJob(service, key, overrides, not options["no_deps"], options["service_ports"])
            _create(client, project, job, options, is_attached=is_attached)
        if detach:
            emit(name)
            return
        if is_attached:
            attach_to(client, name, with_input=with_input, with_tty=with_tty)
        else:
            follow_log(client, name)
        if code := exit_code(client, name):
            raise RemoteExit(code)


def _overrides(project: Project, words: tuple[str, ...], options: dict[str, Any]) -> dict[str, Any]:
    """Returns the Compose settings, such as ``command``, ``user`` and ``environment``, that the command line of
    ``compose run`` overrides in the service.
    """
    from pyswarm.cli.composefile.syntax.words import split_as_compose

    given = {"command": list(words), "user": options["user"], "working_dir": options["workdir"]}
    found = {key: value for key, value in given.items() if value}
    if options["entrypoint"] is not None:
        try:
            # The service's command was meant for another program.
            found |= {"entrypoint": list(split_as_compose(options["entrypoint"]).words), "command": list(words)}
        except ValueError as exc:
            raise UsageError(f'invalid argument for "--entrypoint" flag: {exc}') from exc
    return {**found, "environment": variables(options["env"], project.environment)}


def _may_attach(client: Client, with_input: bool) -> bool:
    """Returns whether the user is an admin, as only admins may attach to containers. Raises CliError if another
    user wants to pass input to the command.
    """
    is_admin = swarm_if_admin(client) is not None
    if with_input and not is_admin:
        raise CliError("passing input to a job needs the role admin: add --interactive=false")
    return is_admin


def _create(
    client: Client, project: Project, job: "OneOffJob", options: dict[str, Any], *, is_attached: bool
) -> None:
    """Creates the temporary service (``job``) that runs the command of ``compose run``, and the parts of the
    project that it needs. Then waits until its dependencies are up. Dependencies that exist already are not
    updated to the Compose files, but are started if they were stopped.
    """
    from pyswarm.cli.composefile.cluster.translate import translate
    from pyswarm.cli.deploy.applying.generated_secrets import generate_secrets
    from pyswarm.cli.deploy.builds.pulling import is_pulled
    from pyswarm.cli.deploy.current.files import deployed_files
    from pyswarm.cli.deploy.current.networks import known_networks
    from pyswarm.cli.deploy.move_in.record import moved_project
    from pyswarm.cli.deploy.one_off.copies import with_copies
    from pyswarm.cli.deploy.one_off.job import finish_spec, with_job
    from pyswarm.cli.deploy.planning.plan import Choices
    from pyswarm.cli.deploy.rollout import build_mode, deploy_project
    from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice
    from pyswarm.cli.deploy.waiting.watch import wait_until_up

    # A build would give the job another image than the registry's image that the project runs in its place.
    runs_pulled = is_pulled(listed(client, "services", project.name), with_tag(project.image_of(job.service)))
    no_build = options["no_build"] or (runs_pulled and not options["build"])
    project, name = with_job(moved_project(client, project), job), service_name(project.name, job.key)
    translation = translate(
        project, known_networks(client, project), deployed_files=deployed_files(client, project)
    )
    finish_spec(translation, name, project.model["services"][job.key], is_attached=is_attached)
    generate_secrets(client, project)
    translation = translation._replace(stack=with_copies(client, project, translation.stack, name))
    plan = deploy_project(
        client,
        project,
        translation,
        Choices(keep_existing=True, may_pull_builds=no_build, data=DataChoice(command=typed_up())),
        build_mode(build=options["build"], no_build=no_build),
        quiet_build=options["quiet_build"],
    )
    if dependencies := sorted(spec["Name"] for spec in translation.stack.services if spec["Name"] != name):
        wait_until_up(client, project.name, dependencies, plan.before, is_changed=not plan.is_empty)


@contextmanager
def _removed_afterwards(client: Client, name: str) -> Iterator[None]:
    """Removes ``name``, the temporary service of ``compose run``, and the copies of secrets and configs that were
    made for it, when the ``with`` block ends, also after an error, SIGINT, SIGTERM or SIGHUP. That stops a command
    that still runs.
    """
    from pyswarm.cli.deploy.one_off.copies import remove_copies

    def interrupt(number: int, _frame: object) -> None:
        raise RemoteExit(128 + number)

    before = {
        number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        # The interruption may have come in the middle of a request.
        client.close()
        try:
            client.delete(f"/services/{name}")
        except DaemonError as exc:
            if exc.status != 404:
                raise
        remove_copies(client, name)
