"""The command ``pyswarm compose build``, which builds the images of a project's services on a manager."""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.process_options import variables
from pyswarm.cli.commands.compose.project import current_project
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import emit, warn


@command("build", "pyswarm compose build\npyswarm compose build --no-cache --build-arg VERSION=2 web")
@click.argument("services", metavar="[SERVICE...]", nargs=-1)
@click.option("--build-arg", "build_args", multiple=True, metavar="NAME[=VALUE]", help="Set build-time variables")
@click.option("--no-cache", is_flag=True, help="Do not use cache when building the image")
@click.option("--pull", is_flag=True, help="Always attempt to pull a newer version of the base images")
@click.option("-q", "--quiet", is_flag=True, help="Suppress the build output")
@click.option("--ssh", multiple=True, metavar="default|ID=PATH", help="SSH agent or keys for the build")
@click.option("--with-dependencies", is_flag=True, help="Also build the services that these depend on")
@pass_client
def build(
    client: Client,
    services: tuple[str, ...],
    build_args: tuple[str, ...],
    no_cache: bool,
    pull: bool,
    quiet: bool,
    ssh: tuple[str, ...],
    with_dependencies: bool,
) -> None:
    """Build the services' images on a manager."""
    # Imported here, so that `--help` does not need them.
    from pyswarm.cli.composefile.cluster.builds import build_of, builds_of
    from pyswarm.cli.deploy.builds.images import run_builds
    from pyswarm.cli.deploy.builds.sources import read_sources, with_options
    from pyswarm.cli.deploy.move_in.record import moved_project

    project = moved_project(client, current_project(services))
    args = variables(build_args, project.environment)
    options = {key: value for key, value in (("no_cache", no_cache), ("pull", pull), ("ssh", [*ssh])) if value}
    builds = builds_of(project)
    if services and not with_dependencies:
        builds = list(filter(None, (build_of(project, project.image_of(key)) for key in services)))
    sources = [with_options(source, options, args) for source in read_sources(project, builds)]
    if not sources:
        warn(None, ["no service has a build section"])
    for image in run_builds(client, project, sources, quiet=quiet):
        if not quiet:
            emit(f"Built {image}")
