"""The types of pyswarm's own options, so that all options of one type take the same spellings.

- A duration is written as for Docker, and may also have days and weeks. It needs a unit, as a guess could empty
  the trash early. Only a ``--timeout`` also takes plain seconds, as in Docker Compose.
- A boolean is written as the value of Docker's flags.
- A list of names is given by repeating the option, or with commas.
- A value that the managers parse is sent in a spelling that the previous release reads too.
"""

from collections.abc import Callable, Iterable
from typing import Any

import click

from pyswarm.cli.parsing.base import ParsedType, parse_switch
from pyswarm.common.values.durations import in_go_units, parse_duration


def duration_type(parse: Callable[[str], Any]) -> ParsedType:
    """Returns the type of a duration. ``parse`` converts and checks it, and needs to know only Go's units."""
    return ParsedType("duration", lambda text: parse(in_go_units(text)))


def parse_timeout_ns(text: str) -> int:
    """Parses a Go duration or a number of seconds. Raises ValueError."""
    return parse_duration(f"{text}s" if text.replace(".", "", 1).isdigit() else text)


def comma_separated(_ctx: click.Context, _param: click.Parameter, texts: Iterable[str]) -> tuple[str, ...]:
    """Splits the values of a repeatable option at their commas. Use it as the option's callback."""
    names: list[str] = []
    for text in texts:
        parts = [part.strip() for part in text.split(",")]
        # An empty value can lift a limit, which "$A,$B" with unset variables must not do.
        if text and not any(parts):
            raise click.BadParameter(f"{text!r} names nothing")
        names += parts
    return tuple(names)


TIMEOUT_NS = duration_type(parse_timeout_ns)
DURATION_TEXT = duration_type(str)
BOOLEAN_TEXT = ParsedType("boolean", lambda text: str(parse_switch(text)).lower())
