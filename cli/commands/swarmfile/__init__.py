"""Keeps a swarm in a file: ``swarm export``, ``swarm diff`` and ``swarm apply``.

A swarm and a file are both read into *sections* (``values.py``), such as the users by name, and compared in that
form.

1. ``state.py`` reads the swarm, and ``export.py`` writes it as YAML, without what ``credentials.py`` finds.
2. ``load.py`` reads a file. ``settings.py`` and ``services.py`` translate these two sections from and to the API.
3. ``plan.py`` finds the changes, and ``checks.py`` finds those that the swarm would refuse.
4. ``apply.py`` sends the requests that ``bodies.py`` builds.
"""
