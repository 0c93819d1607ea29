"""Spells the commands with which an admin gives a user a further right. Pure.

The options of ``user update`` replace the user's lists, so each command repeats what the user has.
"""

from collections.abc import Iterable

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import User


def permission_grant(user: User, permission: str) -> str:
    """Returns the quoted command that adds a permission to those of the user."""
    options = (option("--allow", name) for name in (*user.allowed, permission))
    return quoted_command("pyswarm user update", user.name, *options)


def domain_grant(user: User, domain: str) -> str:
    """Returns the quoted command that adds a domain to those of the user."""
    options = (option("--domain", name) for name in (*user.domains, domain))
    return quoted_command("pyswarm user update", user.name, *options)


def file_grant(user: User, needed: Iterable[tuple[FileKind, str]]) -> str:
    """Returns the quoted command that adds secrets and configs, given by kind and name, to those of the user."""
    names = {"secret": user.secrets, "config": user.configs}
    granted: dict[tuple[FileKind, str], None] = {}
    for kind, name in needed:
        granted |= dict.fromkeys((kind, each) for each in (*names[kind], name))
    return quoted_command("pyswarm user update", user.name, *(option(f"--{kind}", name) for kind, name in granted))
