"""Versions of Docker's API: which ones clients are offered, and which one is used with the engine. Pure.

Clients may use any version from the oldest up to the newest of this host's engine. Engines support fewer old ones:
a request in one of those is passed on in the oldest version that the engine supports. A path without a version
means the newest.
"""

import re
from typing import NamedTuple

Api = tuple[int, int]

#: The oldest version that Docker's own engines can be configured to accept.
OLDEST_API: Api = (1, 24)
#: The newest version whose changes were taken into account here. Later ones may change the meaning of a request.
NEWEST_API: Api = (1, 55)
#: The gateway's own requests mean the same in this version, which engines support from 20.10 on, and in later
#: ones.
COMMON_API: Api = (1, 41)

_VERSIONED = re.compile(r"^/v([0-9]{1,9})\.([0-9]{1,9})(?=/)")


class ApiVersions(NamedTuple):
    """The versions that an engine supports."""

    oldest: Api
    newest: Api

    def nearest(self, wanted: Api) -> Api:
        """``wanted``, or the nearest version that the engine supports."""
        return max(self.oldest, min(self.newest, wanted))

    @property
    def offered(self) -> Api:
        """The newest version that clients may use."""
        return min(self.newest, NEWEST_API)


#: Assumed of an engine that has not answered yet.
UNKNOWN = ApiVersions(COMMON_API, COMMON_API)


def parse(text: str) -> Api:
    """Parses a version such as ``1.41``; raises ValueError."""
    major, _, minor = text.partition(".")
    return int(major), int(minor or 0)


def shown(api: Api) -> str:
    """Formats a version as ``1.41``."""
    return f"{api[0]}.{api[1]}"


def split(path: str) -> tuple[Api | None, str]:
    """The version in a path, or None, and the rest of the path."""
    match = _VERSIONED.match(path)
    return ((int(match[1]), int(match[2])), path[match.end() :]) if match else (None, path)


def refusal(asked: Api, newest: Api) -> str:
    """Docker's error for a client whose version is not supported; empty if it is."""
    if asked > newest:
        return f"client version {shown(asked)} is too new. Maximum supported API version is {shown(newest)}"
    if asked < OLDEST_API:
        return (
            f"client version {shown(asked)} is too old. Minimum supported API version is {shown(OLDEST_API)}, "
            "please upgrade your client to a newer version"
        )
    return ""
