"""The rules for a project's name. Pure."""

import re
from collections.abc import Mapping

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import excerpt


def given_name(name: str | None, environment: Mapping[str, str]) -> str | None:
    """Returns the project's name from ``-p`` (``name``) or ``COMPOSE_PROJECT_NAME``, or None if neither is set.
    Raises CliError for an invalid name.
    """
    name = name or environment.get("COMPOSE_PROJECT_NAME")
    if name and normalized_name(name) != name:
        raise CliError(
            f'invalid project name "{excerpt(name)}": must consist only of lowercase alphanumeric characters, '
            "hyphens, and underscores as well as start with a letter or number"
        )
    return name or None


def normalized_name(text: str) -> str:
    """Returns the project name for a directory's name or the key ``name``: in lower case, and without the
    characters that are not allowed.
    """
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")
