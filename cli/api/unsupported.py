"""Recognizes the answers by which a swarm says that its release is too old for a request. Pure.

No release has an error code for this. These are the answers of releases 0.1 and later:

- A gateway (the process that serves a host's HTTP API) that lacks the route, or the method for that route, answers
  404 "page not found" without a code. Every other 404 means that an object is missing.
- A gateway that has the route answers ``failed_precondition`` if the leader lacks the RPC or cannot read the
  request's spec, or if another manager or a node is too old to read the data that the request would store. Only
  the text tells these answers from other failed preconditions, so the phrases below must not change in the daemon.
"""

from http import HTTPStatus

from pyswarm.common.errors import FailedPrecondition

_PHRASES_OF_OLDER_RELEASES = (
    "has an older release of pyswarm, which cannot do this",
    "this manager's release of pyswarm cannot do that",
    "needs a newer release of pyswarm on every manager",
    "needs a newer release of pyswarm on every node",
)


def is_unknown_route(status: int, message: str, code: str) -> bool:
    """Returns whether an error answer says that the daemon's HTTP API lacks the requested route: a 404 "page not
    found" without an error code.
    """
    return status == HTTPStatus.NOT_FOUND and message == "page not found" and not code


def is_swarm_too_old(message: str, code: str) -> bool:
    """Returns whether this error is a failed precondition with one of the known phrases which say that the leader,
    another manager or a node needs an upgrade.
    """
    return code == FailedPrecondition.code and any(phrase in message for phrase in _PHRASES_OF_OLDER_RELEASES)
