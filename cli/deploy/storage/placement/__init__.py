"""Chooses the hosts on which a project's volumes and bind-mounted paths are kept. ``place.py`` has the steps, and
``decide.py`` has the rules.
"""
