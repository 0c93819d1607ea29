"""Spells the commands with which an admin gives a user a further right. Pure.

The options of ``user update`` replace the user's lists, so each command repeats what the user has.
"""

from collections.abc import Collection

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


def file_grant(user: User, needed: Collection[tuple[FileKind, str]]) -> str:
    """Returns the quoted command that adds secrets and configs, given by kind and name, to those of the user."""

    def names(kind: FileKind, granted: tuple[str, ...]) -> list[str]:
        added = [name for of_kind, name in needed if of_kind == kind]
        return list(dict.fromkeys([*granted, *added])) if added else []

    secrets = (option("--secret", name) for name in names("secret", user.secrets))
    configs = (option("--config", name) for name in names("config", user.configs))
    return quoted_command("pyswarm user update", user.name, *secrets, *configs)
