"""``pyswarm compose``, and the options that all its commands share."""

from copy import copy

import click

from pyswarm.cli.commands.compose.habits.completion import service_keys
from pyswarm.cli.commands.compose.habits.options import undeclared_options
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup
from pyswarm.cli.parsing.completion import ObjectNameType, kind_of
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.version import VERSION

VERSION_LINE = f"pyswarm compose version v{VERSION}"
_COMMANDS = {
    "backup": LazyCommand("commands.compose.data", "backup", "Back up all data of the project"),
    "build": LazyCommand("commands.compose.build", "build", "Build the services' images on a manager"),
    "config": LazyCommand(
        "commands.compose.config", "config", "Parse, resolve and print the project in canonical form"
    ),
    "cp": LazyCommand(
        "commands.compose.containers.cp", "cp", "Copy files between a service's tasks and this host"
    ),
    "diff": LazyCommand("commands.compose.diff", "diff", "Show what 'up' would change"),
    "down": LazyCommand(
        "commands.compose.down", "down", "Remove the project's services, networks, secrets and configs"
    ),
    "drill": LazyCommand(
        "commands.compose.drill", "drill", "Test the backups by starting a sealed copy from them"
    ),
    "events": LazyCommand(
        "commands.compose.containers.events", "events", "Show the events of the project's tasks"
    ),
    "exec": LazyCommand("commands.compose.exec", "run", "Execute a command in a running task"),
    "history": LazyCommand("commands.compose.history", "history", "List the project's last deployments"),
    "images": LazyCommand(
        "commands.compose.containers.images", "images", "List the images of the project's tasks"
    ),
    "kill": LazyCommand("commands.compose.lifecycle.stop", "kill", "Kill services, or send them a signal"),
    "logs": LazyCommand("commands.compose.logs", "logs", "Show the output of the services"),
    "ls": LazyCommand("commands.compose.ls", "ls", "List Compose projects"),
    "port": LazyCommand(
        "commands.compose.containers.port", "port", "Print the address at which a port is published"
    ),
    "promote": LazyCommand(
        "commands.compose.lifecycle.promote", "promote", "Give the version of the canaries to all replicas"
    ),
    "ps": LazyCommand("commands.compose.ps", "ps", "List the project's tasks"),
    "pull": LazyCommand("commands.compose.lifecycle.pull", "pull", "Look up newer images, for the next 'up'"),
    "restart": LazyCommand("commands.compose.lifecycle.start", "restart", "Replace the tasks of services"),
    "restore": LazyCommand("commands.compose.data", "restore", "Put backups in place of all data of the project"),
    "rm": LazyCommand("commands.compose.lifecycle.rm", "rm", "Remove stopped services"),
    "rollback": LazyCommand("commands.compose.history", "rollback", "Return to an earlier deployment"),
    "run": LazyCommand("commands.compose.run", "run", "Run a one-off command as a job"),
    "start": LazyCommand("commands.compose.lifecycle.start", "start", "Start stopped services"),
    "stats": LazyCommand(
        "commands.compose.containers.usage", "stats", "Display the resource usage of the project's tasks"
    ),
    "stop": LazyCommand("commands.compose.lifecycle.stop", "stop", "Stop services, and keep their data"),
    "top": LazyCommand("commands.compose.containers.usage", "top", "Display the running processes"),
    "up": LazyCommand(
        "commands.compose.up", "up", "Create or update the services, and wait until they are healthy"
    ),
    "update": LazyCommand(
        "commands.compose.update", "update", "Deploy the images that 'drill --pull' has rehearsed"
    ),
    "version": LazyCommand("commands.compose.version", "version", "Show the version"),
    "wait": LazyCommand(
        "commands.compose.lifecycle.wait", "wait", "Wait until services exit, and exit with their code"
    ),
}
#: The commands of Docker Compose that pyswarm lacks, each with what to use instead.
LACKING_COMMANDS = {
    "alpha": "it has only experiments; 'pyswarm compose --help' lists the commands",
    "attach": "use 'pyswarm compose logs -f SERVICE' for its output, or 'pyswarm compose exec SERVICE sh'",
    "bridge": "no conversion is needed: 'pyswarm compose up' deploys the files as they are",
    "commit": "run 'docker commit' on the task's node, which 'pyswarm compose ps' shows",
    "convert": "use 'pyswarm compose config'",
    "create": "use 'pyswarm compose up -d', or 'pyswarm compose diff' to see what that would create",
    "export": "use 'pyswarm compose cp SERVICE:PATH -' for a tar archive",
    "pause": "use 'pyswarm compose stop', or 'docker pause' on the task's node",
    "publish": "use 'docker compose publish', which needs no swarm",
    "push": "built images reach all nodes without a registry; for one, use 'docker compose push' on the manager",
    "scale": "use 'pyswarm service scale PROJECT_SERVICE=NUMBER'",
    "unpause": "use 'pyswarm compose start', or 'docker unpause' on the task's node",
    "volumes": "use 'pyswarm volume ls --filter label=com.docker.stack.namespace=PROJECT'",
    "watch": "run 'pyswarm compose up -d' after a change: it builds and updates only what differs",
}


class _ComposeGroup(LazyGroup):
    """The group of ``compose`` commands. It answers a command or an option that only Docker Compose has with what
    to use instead, and completes services by their names in the project.
    """

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        declared = super().get_command(ctx, cmd_name)
        if declared is None:
            return None
        command = copy(declared)
        command.params = [*declared.params, *undeclared_options(cmd_name)]
        for param in command.params:
            if kind_of(param) == "SERVICE":
                param.type = ObjectNameType(service_keys)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in LACKING_COMMANDS and not ctx.resilient_parsing:
            raise CliError(f"'compose {args[0]}' is not supported: {LACKING_COMMANDS[args[0]]}")
        return super().resolve_command(ctx, args)


@click.group(
    "compose",
    cls=_ComposeGroup,
    entries=_COMMANDS,
    params=[*undeclared_options("compose")],
    context_settings={"help_option_names": ["--help"]},
    no_args_is_help=True,
    epilog="\b\nExample:\n  pyswarm compose up",
)
@click.option("-f", "--file", "files", metavar="FILE", multiple=True, help='Compose file, or "-" for stdin')
@click.option("-p", "--project-name", "name", metavar="NAME", help="Project name [the directory's name]")
@click.option("--profile", "profiles", metavar="NAME", multiple=True, help="Enable a profile")
@click.option("--env-file", "env_files", metavar="FILE", multiple=True, help="File with variables [.env]")
@click.option("--project-directory", "directory", metavar="DIR", help="Base of relative paths [the first file's]")
# Scripts for Compose have these. They change only how it draws its progress, and how much it does at once.
@click.option("--ansi", "--progress", "--parallel", hidden=True, expose_value=False)
@click.version_option(VERSION, "-v", "--version", hidden=True, message=VERSION_LINE)
def compose(**_options: object) -> None:
    """Run Compose projects on the swarm."""
