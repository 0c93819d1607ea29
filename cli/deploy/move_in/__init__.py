"""Moves a project in from Docker Compose. ``cli/commands/compose/move_in.py`` has the steps in order.

``survey/`` finds the project, ``plan/`` says what will change, and ``old_project/`` stops and restores what Docker
Compose has made. ``record.py`` stores what the project keeps, which every later command applies to the files.
``guard.py`` keeps a plain ``up`` from starting beside Docker Compose.
"""
