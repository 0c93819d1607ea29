"""The swarm's own credentials for image registries, and which tasks get them.

The leader adds the credentials to a task when it sends the task to its node. It does so only while the task may
need to pull its image, and only if the task has no credentials of its service. So a new password reaches the later
tasks of services without their own credentials, and no service has to change.
"""

from pyswarm.manager.access.registries.logins import ANONYMOUS, awaits_image, login_for, with_login

__all__ = ["ANONYMOUS", "awaits_image", "login_for", "with_login"]
