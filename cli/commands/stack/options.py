"""The argument and the options that ``stack deploy`` and ``stack diff`` share."""

import click

from pyswarm.cli.parsing.base import together

plan_options = together(
    click.argument("stack", metavar="STACK"),
    click.option("-c", "--compose-file", "files", multiple=True, help='Path to a Compose file, or "-" for stdin'),
    click.option("--prune", is_flag=True, help="Remove services that are no longer referenced"),
    click.option(
        "--resolve-image",
        type=click.Choice(["always", "changed", "never"]),
        default="always",
        help="When to resolve image tags to digests [always]",
    ),
    click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes"),
)
