"""Spells the commands with which an admin gives a user a further right. Pure.

The options of ``user update`` replace the user's lists, so each command repeats what the user has.
"""

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.types import User


def permission_grant(user: User, permission: str) -> str:
    """Returns the quoted command that adds a permission to those of the user."""
    options = (option("--allow", name) for name in (*user.allowed, permission))
    return quoted_command("pyswarm user update", user.name, *options)


def domain_grant(user: User, domain: str) -> str:
    """Returns the quoted command that adds a domain to those of the user."""
    options = (option("--domain", name) for name in (*user.domains, domain))
    return quoted_command("pyswarm user update", user.name, *options)
