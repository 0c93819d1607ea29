"""Decides which requests other than a ``GET`` count as changes in the message after Ctrl-C. Pure."""

import re
from collections.abc import Sequence
from http import HTTPStatus

#: The paths that only answer a question, the lock of a project, which ends with the command, and its names, which
#: even a deployment without changes sends.
_UNCHANGING = re.compile(r"/pyswarm/(stacks/.*|projects/.*/(lock|names)|volumes/.*/compare|images/copies)")
#: The paths whose answers say with the field ``WaitsFor`` that a backup or a restore has not begun yet.
_MAY_WAIT = ("/pyswarm/projects/", "/pyswarm/unsent/")
_WAITS = re.compile(rb'"WaitsFor": ?"[^"]')


def asks_for_change(path: str, query: Sequence[tuple[str, str]]) -> bool:
    """Returns whether a request asks for a change, and not only for a plan or other information."""
    return not _UNCHANGING.fullmatch(path) and ("plan", "1") not in query


def reports_change(path: str, status: int, body: bytes) -> bool:
    """Returns False for an answer which says that the change was refused or has not begun."""
    is_refused = HTTPStatus.BAD_REQUEST <= status < HTTPStatus.INTERNAL_SERVER_ERROR
    return not is_refused and not (path.startswith(_MAY_WAIT) and _WAITS.search(body))
