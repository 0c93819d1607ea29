"""Reads the files of a stack, and refuses what no swarm could run."""

import os

import click

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.convert import references
from pyswarm.cli.composefile.convert.clashes import check_ports
from pyswarm.cli.composefile.convert.stack import Stack, convert
from pyswarm.cli.composefile.stack import support
from pyswarm.cli.composefile.stack.load import LoadedConfig, load
from pyswarm.cli.deploy.stack.port_addresses import with_port_addresses
from pyswarm.common.text import escaped


def read_stack(name: str, files: tuple[str, ...]) -> tuple[LoadedConfig, Stack]:
    """Loads and checks the files of the stack ``name``, and prints their warnings. Returns the loaded files and
    the stack that they describe. Raises CliError.
    """
    loaded = load(files, os.environ)
    notices = Notices()
    config = with_port_addresses(loaded.config, loaded.files, notices)
    for warning in (*loaded.warnings, *support.warnings(loaded.files), *notices.lines()):
        click.echo(escaped(warning, keep="\n"), err=True)
    references.check(loaded.files)
    check_ports(config, loaded.files)
    for file in loaded.files:
        support.check_supported(file)
    return loaded, convert(name, config, loaded.files)
