"""Recognizes a registry's refusal in the error with which Docker Engine answers a lookup or a pull. Pure.

The error's status and its text both count, because each is sometimes the only sign. With containerd's image
store, a refused pull has status 401 or 403, and only the registry's own sentence. The status is 404 or 500 for a
refused pull with the classic image store, for a lookup without the credentials that the registry asks for, and,
in Engine 26, for a refusal by a token server. An error in the middle of a pull has no status.
"""

import re
from enum import Enum
from http import HTTPStatus


class RegistryRefusal(Enum):
    """Why a registry has refused a request."""

    #: Status 401 or 403. Docker Hub and others also give that answer for a repository that does not exist.
    ACCESS = "access"
    #: Status 429.
    RATE_LIMIT = "rate_limit"


#: All lookups, and the pulls of the classic image store, use the client in docker/distribution. That client begins
#: an error with the registry's error code, or names the status if it cannot parse the body. Several errors have a
#: line each, and the caller may have escaped the line ends or replaced them with spaces.
_ERROR_START = r"(?:^|: |errors:(?:\s|\\u000a))"
_ACCESS = re.compile(
    rf"{_ERROR_START}(?:unauthorized|denied)(?![\w/.-])|error parsing HTTP 40[13] response"
    r"|pull access denied|no basic auth credentials|: (?:401 Unauthorized|403 Forbidden)"
    # Artifactory's errors have no code, for which the client prints "unknown".
    rf"|{_ERROR_START}unknown: (?i:bad credentials|authentication is required|unauthorized|forbidden)"
)
#: With containerd's image store, a pull's error has either the status line or only the registry's own sentence
#: (``translateRegistryError`` in moby), such as "You have reached your unauthenticated pull rate limit".
_RATE_LIMIT = re.compile(
    rf"{_ERROR_START}toomanyrequests|error parsing HTTP 429 response|too many requests"
    r"|error from registry: .*(?:rate limit|(?:rate|limit|quota) exceeded|retry-after)",
    re.IGNORECASE,
)


def refusal_in(engine_error: str, status: int = 0) -> RegistryRefusal | None:
    """Returns the registry's refusal that an engine's error with this text and HTTP status reports, or None for
    any other error.
    """
    if status == HTTPStatus.TOO_MANY_REQUESTS or _RATE_LIMIT.search(engine_error):
        return RegistryRefusal.RATE_LIMIT
    if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN) or _ACCESS.search(engine_error):
        return RegistryRefusal.ACCESS
    return None


def is_from_registry(engine_error: str) -> bool:
    """Returns whether an engine's error only passes on a registry's answer, as containerd's image store does. The
    error then has the registry's status and words, which can be those of the engine's own outage.
    """
    return engine_error.startswith("error from registry: ")
