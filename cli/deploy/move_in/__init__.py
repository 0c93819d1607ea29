"""Moves a project in: takes a project that Docker Compose runs over into the swarm, with its data.
``cli/commands/compose/move_in.py`` has the steps in order.

``survey/`` finds the project, ``plan/`` says what will change, and ``old_project/`` stops and restores what Docker
Compose has made. ``record.py`` stores the data locations and settings that the project keeps, which later commands
such as ``up``, ``build`` and ``run`` apply to the Compose files. ``guard.py`` keeps a plain ``up`` from starting
beside Docker Compose. ``docker_user.py`` reads the admin's firewall rules, also for a Docker Swarm's takeover.
"""
