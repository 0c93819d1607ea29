"""The swarm's own credentials for image registries, and which tasks get them.

The leader adds the credentials to a task when it sends the task to its node, and only while the task may need to
pull its image. So a new password reaches every task that starts later, and no service has to change.
"""

from pyswarm.manager.access.registries.logins import ANONYMOUS, awaits_image, login_for, with_login

__all__ = ["ANONYMOUS", "awaits_image", "login_for", "with_login"]
