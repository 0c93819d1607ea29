"""The users of the swarm: their certificates, and what they may see and change.

A user is a caller who came over TCP with a certificate of the users' CA. A caller on a host's socket is no user,
and may do everything; functions get None as the user for such a caller. A limited user is a user who is limited to
some stacks (``User.stacks``).
"""

from pyswarm.manager.access.users.actions import UserActions
from pyswarm.manager.access.users.rights import (
    check_change,
    check_exec,
    check_object,
    may_use_logins,
    require_bind,
    require_owner,
    require_role,
)
from pyswarm.manager.access.users.visibility import callers_view, require_caller, sees, sees_event, view_for

__all__ = [
    "UserActions",
    "callers_view",
    "check_change",
    "check_exec",
    "check_object",
    "may_use_logins",
    "require_bind",
    "require_caller",
    "require_owner",
    "require_role",
    "sees",
    "sees_event",
    "view_for",
]
