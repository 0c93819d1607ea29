"""The swarm's own credentials for image registries, and which tasks get them.

The leader adds the credentials to a task when it sends the task to its node. It does so only while the task may
need to pull its image. So a new password reaches the later tasks of services, and no service has to change.
"""

from pyswarm.manager.access.registries.logins import (
    ANONYMOUS,
    awaits_image,
    credentials_for,
    login_for,
    may_use_login,
    with_credentials,
    with_login,
)

__all__ = [
    "ANONYMOUS",
    "awaits_image",
    "credentials_for",
    "login_for",
    "may_use_login",
    "with_credentials",
    "with_login",
]
