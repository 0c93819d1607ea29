"""Maps the API requests with which a deployment changes the swarm to checks. If a leader election leaves such a
request without an answer, its check keeps the change from being made twice, unless that does no harm.

``cli/api/resend.py`` applies the checks. A change that is missing here is not sent again if its outcome is
unknown, and fails with an error.
"""

import re
from collections.abc import Callable

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.resend import ChangeRequest, ResendCheck
from pyswarm.cli.deploy.elections import objects, operations

_NAME = "[^/]+"
_ENGINE = f"(?:/pyswarm/nodes/{_NAME}/engine)?"


def _harmless_twice(_client: Client, _change: ChangeRequest) -> ResendCheck:
    """Returns a check that always lets an unanswered request be sent again. It is for changes that do no harm if
    they are made twice.
    """
    return ResendCheck()


#: Patterns for a request's method and path, each with the check for such requests. The first match counts.
_CHECKS: tuple[tuple[str, Callable[[Client, ChangeRequest], ResendCheck]], ...] = (
    ("DELETE .*", objects.ObjectRemoval),
    ("POST /(services|networks|secrets|configs)/create", objects.Creation),
    (f"POST {_ENGINE}/networks/{_NAME}/disconnect", objects.Disconnection),
    (f"POST /services/{_NAME}/update", objects.ServiceUpdate),
    (f"POST /(secrets|configs)/{_NAME}/update", objects.FileUpdate),
    (f"POST /pyswarm/volumes/{_NAME}/baseline", objects.BaselineUpdate),
    (f"POST /pyswarm/volumes/{_NAME}/(restore|sync)", operations.ArchiveUpload),
    (f"POST /pyswarm/volumes/{_NAME}/update", operations.VolumeUpdate),
    (f"POST /pyswarm/projects/{_NAME}/(backup|first-backup)", operations.ProjectBackup),
    (f"POST /pyswarm/projects/{_NAME}/restore", operations.ProjectRestore),
    # A deployment gives the settings whole, and not as a difference.
    (f"POST /pyswarm/networks/{_NAME}/update", _harmless_twice),
    (f"POST /pyswarm/projects/{_NAME}/names", _harmless_twice),
    # These only ask.
    (f"POST /pyswarm/(stacks/{_NAME}|volumes/{_NAME}/compare)", _harmless_twice),
    # The leader knows a repetition by the lock's token, or does only what is left to do.
    (f"POST /pyswarm/projects/{_NAME}/(lock|deployments|deployments/finish|rollback(/data)?)", _harmless_twice),
    (f"POST /pyswarm/(services/{_NAME}/(start|stop|pull)|operations/{_NAME}/cancel)", _harmless_twice),
    (f"POST /pyswarm/(volumes/paths|volumes/{_NAME}/adopt|images/push|images/copies)", _harmless_twice),
    (f"POST {_ENGINE}/(containers/{_NAME}/(start|stop|update)|images/.+/tag)", _harmless_twice),
)


def outlast_elections(client: Client) -> None:
    """Makes the client wait for some time for a new leader when an election leaves a request without an answer,
    and then continue with that request. A change whose outcome is unknown is continued only if ``_CHECKS`` has an
    entry for it.
    """
    client.resend_with(_check_of)


def _check_of(client: Client, change: ChangeRequest) -> ResendCheck | None:
    """Returns a new object that finds out whether the request ``change`` took effect if it gets no answer. Returns
    None if ``_CHECKS`` has no entry for the request's method and path.
    """
    for pattern, make_check in _CHECKS:
        if re.fullmatch(pattern, f"{change.method} {change.path}"):
            return make_check(client, change)
    return None
