"""Keeps a service from starting empty after a change of its image or its name. ``decide.py`` has the rules."""
