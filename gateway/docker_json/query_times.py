"""Parses the times in query parameters, which Docker's clients send as seconds since 1970 with an optional
fraction.
"""

import re
from decimal import Decimal

from aiohttp import web

from pyswarm.common.errors import InvalidArgument

_EPOCH = re.compile(r"[0-9]{1,12}(\.[0-9]+)?")


def moment_of(request: web.Request, name: str) -> str:
    """Returns the query parameter ``name``, a Unix time in seconds, as text. The result is empty if the parameter
    is absent or zero. Raises InvalidArgument if it is malformed.
    """
    text = request.query.get(name, "")
    if text and not _EPOCH.fullmatch(text):
        raise InvalidArgument(f'invalid value for "{name}": "{text}" is not a number of seconds since 1970')
    return "" if not text or Decimal(text) == 0 else text


def nanoseconds(text: str) -> int:
    """Converts seconds, given as a decimal text, to nanoseconds. An empty text gives 0."""
    return int(Decimal(text) * 10**9) if text else 0
