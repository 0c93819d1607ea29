"""Times in a query: seconds[.fraction] since 1970, as Docker's clients send them."""

import re
from decimal import Decimal

from aiohttp import web

from pyswarm.common.errors import InvalidArgument

_EPOCH = re.compile(r"[0-9]{1,12}(\.[0-9]+)?")


def moment_of(request: web.Request, name: str) -> str:
    """The text of the parameter; empty when it is absent or zero. Raises InvalidArgument."""
    text = request.query.get(name, "")
    if text and not _EPOCH.fullmatch(text):
        raise InvalidArgument(f'invalid value for "{name}": "{text}" is not a number of seconds since 1970')
    return "" if not text or Decimal(text) == 0 else text


def nanoseconds(text: str) -> int:
    """The time in nanoseconds, 0 for an empty text."""
    return int(Decimal(text) * 10**9) if text else 0
