"""Negotiates versions of Docker's API: which versions clients are offered, and which version is used with the
engine. Pure.

- Clients may use any version from ``OLDEST_API`` up to the newest version of this host's engine, but at most
  ``NEWEST_API``.
- A request in a version that is too old for the engine is passed on in the engine's oldest version.
- A path without a version means the newest version that clients may use.
"""

import re
from typing import NamedTuple

Api = tuple[int, int]

#: The oldest version that Docker's own engines can be configured to accept.
OLDEST_API: Api = (1, 24)
#: The newest version whose changes were taken into account here. Later ones may change the meaning of a request,
#: or add fields that ``docker_json/docker_fields.py`` must list.
NEWEST_API: Api = (1, 55)
#: The default version for the gateway's own requests. It is the version of Docker Engine 20.10, and the requests
#: mean the same in later versions.
COMMON_API: Api = (1, 41)

_VERSIONED = re.compile(r"^/v([0-9]{1,9})\.([0-9]{1,9})(?=/)")


class ApiVersions(NamedTuple):
    """The range of API versions that a Docker Engine supports."""

    oldest: Api
    newest: Api

    def nearest(self, wanted: Api) -> Api:
        """Returns ``wanted`` if the engine supports it, and otherwise the nearest version that the engine
        supports.
        """
        return max(self.oldest, min(self.newest, wanted))

    @property
    def offered(self) -> Api:
        """The newest version that clients may use."""
        return min(self.newest, NEWEST_API)


#: The versions that are assumed for an engine that has not answered yet.
UNKNOWN = ApiVersions(COMMON_API, COMMON_API)


def parse(text: str) -> Api:
    """Parses a version such as ``1.41``; raises ValueError."""
    major, _, minor = text.partition(".")
    return int(major), int(minor or 0)


def shown(api: Api) -> str:
    """Formats a version as ``1.41``."""
    return f"{api[0]}.{api[1]}"


def split(path: str) -> tuple[Api | None, str]:
    """Splits a request's path into its API version, or None if it has no version prefix, and the rest of the
    path.
    """
    match = _VERSIONED.match(path)
    return ((int(match[1]), int(match[2])), path[match.end() :]) if match else (None, path)


def refusal(asked: Api, newest: Api) -> str:
    """Returns Docker's error message if the API version ``asked`` is too new or too old, and otherwise an empty
    text.
    """
    if asked > newest:
        return f"client version {shown(asked)} is too new. Maximum supported API version is {shown(newest)}"
    if asked < OLDEST_API:
        return (
            f"client version {shown(asked)} is too old. Minimum supported API version is {shown(OLDEST_API)}, "
            "please upgrade your client to a newer version"
        )
    return ""
