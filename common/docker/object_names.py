"""Has the rules for the names of services, networks, aliases, secrets and configs. Pure."""

import re
from collections.abc import Mapping

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

#: Docker Swarm's limit, with which a service's name is valid in the DNS.
MAX_SERVICE_NAME_CHARS = 63
#: The limit for ``PROJECT_SERVICE`` in a Compose project. Such a service is found in the DNS by its name in the
#: file, so the whole name need not be valid there. It must still leave room in the names of volumes.
MAX_COMPOSE_SERVICE_NAME_CHARS = 126
MAX_NETWORK_NAME_CHARS = 63
MAX_FILE_NAME_CHARS = 64
#: The limit for a name in the DNS.
MAX_ALIAS_CHARS = 253
#: The limit for each part of such a name, between its dots.
MAX_ALIAS_PART_CHARS = 63

_NETWORK_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
_ALIAS_CHARS = re.compile(r"[a-zA-Z0-9_.-]*")
# Docker's ^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$.
_FILE_NAME = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?")


def max_service_name_chars(labels: Mapping[str, str]) -> int:
    """Returns how long the name of a service with these labels may be."""
    return MAX_COMPOSE_SERVICE_NAME_CHARS if PROJECT_LABEL in labels else MAX_SERVICE_NAME_CHARS


def check_network_name(name: str) -> None:
    """Raises InvalidArgument unless the text is a valid name for an overlay network."""
    if len(name) > MAX_NETWORK_NAME_CHARS or not _NETWORK_NAME.fullmatch(name):
        raise InvalidArgument(
            f'invalid network name "{excerpt(name)}": only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, '
            f"{MAX_NETWORK_NAME_CHARS} characters at most"
        )


def is_container_name(name: str) -> bool:
    """Returns whether a service or a standalone container could have this name."""
    return len(name) <= MAX_COMPOSE_SERVICE_NAME_CHARS and _NETWORK_NAME.fullmatch(name) is not None


def check_alias(alias: str) -> None:
    """Raises InvalidArgument unless the text is a valid DNS alias for a service on a network."""
    if rule := _broken_alias_rule(alias):
        raise InvalidArgument(f'invalid network alias "{excerpt(alias)}": {rule}')


def _broken_alias_rule(alias: str) -> str:
    """Returns the first rule for aliases that the text breaks, or an empty string."""
    if not alias:
        return "it must not be empty"
    if not _ALIAS_CHARS.fullmatch(alias):
        return "only [a-zA-Z0-9_.-] are allowed"
    if len(alias) > MAX_ALIAS_CHARS:
        return f"it has {len(alias)} characters, at most {MAX_ALIAS_CHARS} are allowed"
    lengths = [len(part) for part in alias.split(".")]
    if min(lengths) == 0:
        return "a dot must not be at either end, or follow another dot"
    if max(lengths) > MAX_ALIAS_PART_CHARS:
        return f"it has {max(lengths)} characters without a dot, at most {MAX_ALIAS_PART_CHARS} are allowed"
    if alias.lower().startswith("tasks."):
        return "tasks.NAME are the tasks of service NAME"
    return ""


def check_file_name(name: str) -> None:
    """Raises InvalidArgument unless the text is a valid name for a secret or config."""
    if len(name) > MAX_FILE_NAME_CHARS or not _FILE_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid name, only {MAX_FILE_NAME_CHARS} [a-zA-Z0-9-_.] characters allowed, and the start and end "
            "character must be [a-zA-Z0-9]"
        )
