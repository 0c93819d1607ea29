"""Derives the names of a Compose project's volumes and secrets that its files do not name. Pure.

Existing volumes are found by these names, so the way in which they are derived must never change.
"""

import hashlib
import os
import re
from collections.abc import Iterator
from itertools import islice, product

MAX_VOLUME_NAME_CHARS = 128
_MAX_READINGS = 64


def derived_name(project: str, text: str, *, max_chars: int, unique: str = "") -> str:
    """Returns a name such as ``shop_data-1a2b3c4d`` for a volume or secret, made from the project's name and
    ``text``.

    The digest at its end keeps it apart from the names that users choose, and from the names for similar texts or
    for another ``unique``.
    """
    digest = hashlib.sha256(os.fsencode(f"{project}\0{text}\0{unique}")).hexdigest()[:8]
    words = "-".join(re.findall(r"[a-zA-Z0-9_][a-zA-Z0-9_.]*", text)) or "project"
    return f"{project}_{words}"[: max_chars - len(digest) - 1] + f"-{digest}"


def anonymous_name(project: str, service: str, target: str) -> str:
    """Returns the name that a service's anonymous volume at ``target`` gets in the swarm, without the replica's
    number that is appended to it.
    """
    return derived_name(project, f"{service} {target}", max_chars=MAX_VOLUME_NAME_CHARS)


def possible_targets(name: str, service_name: str) -> Iterator[str]:
    """Yields mount targets that may have given the service an ``anonymous_name``, in which each hyphen can stand
    for a slash. Only deriving the name again tells which is right.
    """
    words = name.removeprefix(f"{service_name}-").split("-")[:-1]
    for separators in islice(product("/-", repeat=len(words)), _MAX_READINGS):
        yield "".join(separator + word for separator, word in zip(separators, words, strict=True))
