"""Keeps a service from starting empty after a change of its image or its name. ``decide.py`` has the rules."""

from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice

__all__ = ["DataChoice"]
