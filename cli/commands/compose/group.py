"""``pyswarm compose``, and the options that all its commands share."""

from collections.abc import Mapping
from copy import copy

import click

from pyswarm.cli.commands.compose.habits.completion import with_service_keys
from pyswarm.cli.commands.compose.habits.options import undeclared_options
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.version import VERSION

VERSION_LINE = f"pyswarm compose version v{VERSION}"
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
        command.params = [*with_service_keys(declared.params), *undeclared_options(cmd_name)]
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] in LACKING_COMMANDS and not ctx.resilient_parsing:
            raise CliError(f"'compose {args[0]}' is not supported: {LACKING_COMMANDS[args[0]]}")
        return super().resolve_command(ctx, args)


def compose_group(entries: Mapping[str, LazyCommand], headings: Mapping[str, str]) -> click.Group:
    """Returns the group ``compose`` with these commands, which its help lists under the ``headings``."""

    @click.group(
        "compose",
        cls=_ComposeGroup,
        entries=entries,
        headings=headings,
        params=[*undeclared_options("compose")],
        context_settings={"help_option_names": ["--help"]},
        no_args_is_help=True,
        epilog="\b\nExample:\n  pyswarm compose up",
    )
    @click.option("-f", "--file", "files", metavar="FILE", multiple=True, help='Compose file, or "-" for stdin')
    @click.option("-p", "--project-name", "name", metavar="NAME", help="Project name [the directory's name]")
    @click.option("--profile", "profiles", metavar="NAME", multiple=True, help="Enable a profile")
    @click.option("--env-file", "env_files", metavar="FILE", multiple=True, help="File with variables [.env]")
    @click.option(
        "--project-directory", "directory", metavar="DIR", help="Base of relative paths [the first file's]"
    )
    # Scripts for Compose have these. They change only how it draws its progress, and how much it does at once.
    @click.option("--ansi", "--progress", "--parallel", hidden=True, expose_value=False)
    @click.version_option(VERSION, "-v", "--version", hidden=True, message=VERSION_LINE)
    def compose(**_options: object) -> None:
        """Run Compose projects on the swarm."""

    return compose
