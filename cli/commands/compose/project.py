"""Loads the project that the options of ``pyswarm compose`` choose. The loader is imported late, as it brings
PyYAML.
"""

import os
from collections.abc import Sequence

import click

from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.cli.composefile.project.name import given_name
from pyswarm.cli.parsing.typed_command import typed_stack
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.common.text import escaped


class ComposeOption(click.Option):
    """A flag that means nothing for a stack, so that the same command of ``pyswarm stack`` lacks it."""


def current_project(services: Sequence[str] = ()) -> Project:
    """Loads and returns the Compose project that the options of ``pyswarm compose`` choose, and prints its
    warnings. With ``services``, the project has only these services and their dependencies.
    """
    from pyswarm.cli.composefile.project.load import load_project

    project = load_project(_options()._replace(services=tuple(services)), os.environ)
    warn(None, [escaped(warning) for warning in project.warnings])
    return project


def project_name() -> str:
    """Returns the project's name. No file is needed if ``-p`` or ``COMPOSE_PROJECT_NAME`` gives the name, or if
    the command runs for a stack.
    """
    if stack := typed_stack():
        return stack
    options = _options()
    if name := given_name(options.name, os.environ):
        return name
    from pyswarm.cli.composefile.project.load import find_name

    return find_name(options, os.environ)


def project_if_any(services: Sequence[str] = ()) -> Project | None:
    """Loads and returns the Compose project, reduced to ``services`` and their dependencies if any are given.
    Returns None if the user has given only a project's name, with which Docker Compose too works without files.

    That is the case with ``-p`` and no ``-f``, and with ``COMPOSE_PROJECT_NAME`` and no ``-f`` if no project can
    be loaded. A command that runs for a stack has no files either.
    """
    options = _options()
    if typed_stack() or (options.name and not options.files):
        return None
    try:
        return current_project(services)
    except CliError:
        if options.files or not os.environ.get("COMPOSE_PROJECT_NAME"):
            raise
        return None


def _options() -> ProjectOptions:
    """Returns the options that were given to the ``compose`` group, such as ``-f`` and ``-p``."""
    group = click.get_current_context().parent
    return ProjectOptions(**group.params) if group is not None else ProjectOptions()
