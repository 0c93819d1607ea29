"""``pyswarm compose``, and the options that all its commands share."""

import click

from pyswarm.cli.shared.base import Entry, LazyGroup

_COMMANDS: dict[str, Entry] = {}


@click.group(
    "compose",
    cls=LazyGroup,
    entries=_COMMANDS,
    context_settings={"help_option_names": ["--help"]},
    no_args_is_help=True,
    epilog="\b\nExample:\n  pyswarm compose up",
)
@click.option("-f", "--file", "files", metavar="FILE", multiple=True, help='Compose file, or "-" for stdin')
@click.option("-p", "--project-name", "name", metavar="NAME", help="Project name [the directory's name]")
@click.option("--profile", "profiles", metavar="NAME", multiple=True, help="Enable a profile")
@click.option("--env-file", "env_files", metavar="FILE", multiple=True, help="File with variables [.env]")
@click.option("--project-directory", "directory", metavar="DIR", help="Base of relative paths [the first file's]")
def compose(**_options: object) -> None:
    """Run Compose projects on the swarm."""
