"""The options that ``compose exec`` and ``run`` share, and the parsing of ``NAME[=VALUE]`` options for ``compose
run`` and ``build``.
"""

import sys
from collections.abc import Mapping, Sequence

import click

from pyswarm.cli.parsing.base import together

process_options = together(
    click.option("-d", "--detach", is_flag=True, help="Run the command in the background"),
    click.option("-e", "--env", multiple=True, metavar="NAME=VALUE", help="Set environment variables"),
    click.option("-i", "--interactive", flag_value=True, default=True, help="Pass standard input on [true]"),
    click.option("-T", "--no-tty", "--no-TTY", "no_tty", is_flag=True, help="Allocate no pseudo-TTY"),
    click.option("-t", "--tty", is_flag=True, default=None, help="Allocate a pseudo-TTY [true on a terminal]"),
    click.option("-u", "--user", default="", metavar="USER", help="Run as this user: NAME|UID[:GROUP|GID]"),
    click.option("-w", "--workdir", default="", metavar="DIRECTORY", help="Working directory in the container"),
)


def wants_tty(tty: bool | None, no_tty: bool) -> bool:
    """Returns whether the command gets a pseudo-TTY. ``--no-tty`` wins over ``--tty``. Without either option,
    input and output must both be a terminal, as a pseudo-TTY would alter piped data.
    """
    if no_tty or tty is not None:
        return bool(tty) and not no_tty
    return sys.stdin.isatty() and sys.stdout.isatty()


def variables(given: Sequence[str], environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that options of the form ``NAME[=VALUE]`` set. A name alone takes its value from
    ``environment``, and is left out if it is not set there.
    """
    pairs = (text.partition("=") for text in given)
    return {
        name: value if equals else environment[name]
        for name, equals, value in pairs
        if equals or name in environment
    }
