"""Reads the labels for restore drills: a service's check, its exclusion, and its project's schedule. Pure."""

import msgspec

from pyswarm.common.docker.labels import DRILL_CHECK_LABEL, DRILL_EVERY_LABEL, DRILL_SKIP_LABEL
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import ServiceSpec
from pyswarm.common.volumes.settings import parse_interval


def check_command(spec: ServiceSpec) -> tuple[str, ...]:
    """Returns the program and the arguments of the service's check, or nothing if it has none. As in a Dockerfile,
    a JSON array of strings is run directly, and any other text by a shell.
    """
    text = labels_of(spec).get(DRILL_CHECK_LABEL, "").strip()
    try:
        return msgspec.json.decode(text, type=tuple[str, ...])
    except msgspec.DecodeError:
        return ("/bin/sh", "-c", text) if text else ()


def is_skipped(spec: ServiceSpec) -> bool:
    """Returns whether the service's label leaves it out of drills."""
    return labels_of(spec).get(DRILL_SKIP_LABEL) == "true"


def drill_interval_s(spec: ServiceSpec) -> int | None:
    """Returns the interval of drills that the service's label asks for: 0 for no drills, and None without the
    label. Raises InvalidArgument if the label's value is invalid.
    """
    text = labels_of(spec).get(DRILL_EVERY_LABEL)
    try:
        return None if text is None else parse_interval(text)
    except ValueError as exc:
        raise InvalidArgument(f'invalid {DRILL_EVERY_LABEL} "{excerpt(text or "")}": it must be {exc}') from exc
