"""Reads the keys that a stack file or Compose project need not have. Pure."""

from collections import defaultdict

from pyswarm.cli.composefile.syntax.merge import Config


def or_none(config: Config) -> Config:
    """Returns a copy of the mapping in which each missing key has the value None. ``without_none`` then removes
    those values from the spec that is built from the copy.
    """
    return defaultdict(lambda: None, config)
