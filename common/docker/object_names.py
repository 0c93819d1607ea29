"""Checks the names of networks, aliases, secrets and configs. Each function raises InvalidArgument. Pure."""

import re

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

MAX_NETWORK_NAME_CHARS = 63
MAX_FILE_NAME_CHARS = 64
#: The limit for a name in the DNS.
MAX_ALIAS_CHARS = 253

_NETWORK_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
_ALIAS = re.compile(r"[a-zA-Z0-9_-]{1,63}(?:\.[a-zA-Z0-9_-]{1,63})*")
# Docker's ^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$.
_FILE_NAME = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?")


def check_network_name(name: str) -> None:
    """Raises InvalidArgument unless the text is a valid name for an overlay network."""
    if len(name) > MAX_NETWORK_NAME_CHARS or not _NETWORK_NAME.fullmatch(name):
        raise InvalidArgument(
            f'invalid network name "{excerpt(name)}": only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed, '
            f"{MAX_NETWORK_NAME_CHARS} characters at most"
        )


def check_alias(alias: str) -> None:
    """Raises InvalidArgument unless the text is a valid DNS alias for a service on a network."""
    if len(alias) > MAX_ALIAS_CHARS or not _ALIAS.fullmatch(alias):
        raise InvalidArgument(
            f'invalid network alias "{excerpt(alias)}": only [a-zA-Z0-9_.-] are allowed, '
            f"{MAX_ALIAS_CHARS} characters at most, and no dot at either end"
        )
    if alias.lower().startswith("tasks."):
        raise InvalidArgument(f'invalid network alias "{alias}": tasks.NAME are the tasks of service NAME')


def check_file_name(name: str) -> None:
    """Raises InvalidArgument unless the text is a valid name for a secret or config."""
    if len(name) > MAX_FILE_NAME_CHARS or not _FILE_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid name, only {MAX_FILE_NAME_CHARS} [a-zA-Z0-9-_.] characters allowed, and the start and end "
            "character must be [a-zA-Z0-9]"
        )
