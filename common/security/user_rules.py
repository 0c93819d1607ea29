"""Checks the name, role and grants of a user. Pure, and shared by the client and the managers."""

import re

from pyswarm.common.docker.object_names import check_file_name
from pyswarm.common.domains.labels import parse_name
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import PERMISSIONS, User
from pyswarm.common.types.user import ROLES

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]*")
MAX_NAME_CHARS = 63
MAX_STACKS = 100
MAX_GRANTED_FILES = 100
MAX_PATTERNS = 100
#: The permission that lets an operator's services use the swarm's own credentials for registries.
LOGINS = "registry-login"
#: The permission that lets an operator start processes in containers, and send signals to those processes or to a
#: service's containers. Stopping a service needs no permission, even if the stop sends SIGKILL.
EXEC = "exec"
#: Permissions that only users need: the swarm's policy has no say in them.
USER_PERMISSIONS = (EXEC, "host-port", "oom-score-adj", "ulimit", LOGINS)


def check_user(user: User) -> None:
    """Raises InvalidArgument if a user's name, role, stacks, permissions or allowance (of disk space for volumes)
    are invalid, if an admin has stacks or permissions, or if a user has domains without being limited to stacks.
    """
    if len(user.name) > MAX_NAME_CHARS or not _NAME.fullmatch(user.name):
        raise InvalidArgument(
            f'invalid user name "{excerpt(user.name)}": only [a-zA-Z0-9][a-zA-Z0-9_.@-] are allowed, '
            f"{MAX_NAME_CHARS} characters at most"
        )
    if user.role not in ROLES:
        raise InvalidArgument(
            f'invalid role "{excerpt(user.role)}": it must be {", ".join(ROLES[:-1])} or {ROLES[-1]}'
        )
    if user.role == "admin" and (user.stacks or user.allowed):
        raise InvalidArgument("an admin may do everything: stacks and permissions are for the other roles")
    if len(user.stacks) > MAX_STACKS or not all(user.stacks):
        raise InvalidArgument(f"a user's stacks must have names, and there may be {MAX_STACKS} of them")
    if user.domains and not user.stacks:
        raise InvalidArgument(
            "only users who are limited to stacks are limited to domains: give --stack, or --domain ''"
        )
    if len(granted := (*user.secrets, *user.configs)) > MAX_GRANTED_FILES:
        raise InvalidArgument(f"a user may be granted at most {MAX_GRANTED_FILES} secrets and configs")
    for name in granted:
        check_file_name(name)
    if not 0 <= user.volume_allowance_bytes < 2**63:
        raise InvalidArgument("a user's allowance for volumes must be 0 or more bytes")
    for name in user.allowed:
        if name not in (*PERMISSIONS, *USER_PERMISSIONS):
            known = ", ".join((*PERMISSIONS, *USER_PERMISSIONS))
            raise InvalidArgument(f'there is no permission "{excerpt(name)}"; there are {known}')


def parse_patterns(texts: tuple[str, ...]) -> tuple[str, ...]:
    """Normalizes the domains that an admin grants to a user, and drops duplicates. Each is a name, or ``*.NAME``
    for all names below ``NAME``. Raises InvalidArgument for an invalid domain, and for more than ``MAX_PATTERNS``.
    """
    if len(texts) > MAX_PATTERNS:
        raise InvalidArgument(f"{len(texts)} domains are given, at most {MAX_PATTERNS} are allowed for a user")
    return tuple(dict.fromkeys(map(_pattern, texts)))


def _pattern(text: str) -> str:
    name = text.removeprefix("*.")
    if "*" in name or "/" in name:
        raise InvalidArgument(f'invalid domain "{excerpt(text)}": grant NAME or *.NAME, without a path')
    return text.removesuffix(name) + parse_name(name)
