"""The rules for a project's name. Pure."""

import re
from collections.abc import Mapping

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import excerpt


def given_name(name: str | None, environment: Mapping[str, str]) -> str | None:
    """The project's name, if ``-p`` or the variable gives one. Raises CliError."""
    name = name or environment.get("COMPOSE_PROJECT_NAME")
    if name and normalized_name(name) != name:
        raise CliError(
            f'invalid project name "{excerpt(name)}": must consist only of lowercase alphanumeric characters, '
            "hyphens, and underscores as well as start with a letter or number"
        )
    return name or None


def normalized_name(text: str) -> str:
    """The project name that a directory or the key ``name`` stands for."""
    return re.sub(r"[^a-z0-9_-]", "", text.lower()).lstrip("_-")
