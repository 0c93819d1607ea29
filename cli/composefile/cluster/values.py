"""Converts values from the form in Compose's model to the form that ``convert`` takes. Pure."""

from collections.abc import Collection

from pyswarm.cli.composefile.merge import Config
from pyswarm.cli.shared.units import parse_duration


def picked(given: Config, keys: Collection[str]) -> Config:
    """Those of the keys that have a value."""
    return {key: given[key] for key in keys if given.get(key) is not None}


def with_nanoseconds(given: Config, *keys: str) -> Config:
    """A copy in which the durations under ``keys`` are numbers."""
    return {**given, **{key: parse_duration(text) for key, text in picked(given, keys).items()}}
