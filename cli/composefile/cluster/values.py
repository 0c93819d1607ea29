"""Small helpers for translating a loaded Compose project into a stack: they pick keys, validate names, and convert
durations to nanoseconds. Pure.
"""

from collections.abc import Callable, Collection

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.shared.units import parse_duration
from pyswarm.common.errors import InvalidArgument

#: The kernel's default for ``cpu_period``.
CPU_PERIOD_US = 100_000


def picked(given: Config, keys: Collection[str]) -> Config:
    """Returns the entries of ``given`` that are among ``keys`` and are not None."""
    return {key: given[key] for key in keys if given.get(key) is not None}


def check_at(check: Callable[[str], None], name: str, *keys: str) -> None:
    """Calls ``check``, the managers' validation, on ``name``. If it refuses the name, raises InvalidValue for the
    value under ``keys`` in the file.
    """
    try:
        check(name)
    except InvalidArgument as exc:
        raise InvalidValue(str(exc), *keys) from exc


def with_nanoseconds(given: Config, *keys: str) -> Config:
    """Returns a copy of ``given`` in which the durations under ``keys`` are converted from text to nanoseconds."""
    return {**given, **{key: parse_duration(text) for key, text in picked(given, keys).items()}}


def has_health_check(service: Config) -> bool:
    """Returns whether the Compose files give the service a health check."""
    check = service.get("healthcheck", {})
    return not check.get("disable") and check.get("test", ["NONE"]) not in (["NONE"], [])
