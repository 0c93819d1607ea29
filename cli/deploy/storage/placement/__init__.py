"""Chooses the hosts of a project's data. ``place.py`` has the steps, and ``decide.py`` has the rules."""
