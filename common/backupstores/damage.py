"""Tells errors that mean damage in a restic backup repository from other errors, such as a lack of memory.
Pure.
"""

from pyswarm.common.backupstores.requests import StoreRequest
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition

#: The phrases with which restic 0.14 to 0.18 reports damage.
_SIGNS = (
    "ciphertext verification failed",
    "repository contains errors",
    "not found in repository",
    "not found in index",
    "no matching ID found",
    "wrong password or no key found",
    "Is there a repository at the following location?",
)


class DamagedFile(FailedPrecondition):
    """Raised if the storage that holds backups answers, but a file of a restic repository in it is missing or not
    as it was written.
    """

    noted_causes = (ErrorCause.DAMAGE,)

    def __init__(self, request: StoreRequest, state: str) -> None:
        path = f"{request.type}/{request.name[:12]}".removesuffix("/")
        super().__init__(f"a file of the backups is {state}: {path}")


def tells_of_damage(error: str) -> bool:
    """Returns whether restic's output has one of the known phrases that indicate a corrupt
    or missing file of a repository. restic's complaint about a wrong password counts too.
    """
    return any(sign in error for sign in _SIGNS)
