"""Deploys a Compose project or a stack.

``rollout.py`` runs the steps of ``compose up``, and the command then waits and reports. The main steps are:

1. ``current/`` reads what is deployed now.
2. ``planning/`` compares the files with the swarm. It asks ``storage/`` where the project's data goes, and
   ``traefik/`` for the routes.
3. ``builds/`` builds the images whose sources have changed.
4. The planner sends the plan through ``stack/``, which ``stack deploy`` uses too.
5. ``waiting/`` follows the services until they are up, or have failed.
6. ``reporting/`` says where the services are reached.

The other directories support these steps, or other commands:

- ``applying/`` generates missing passwords before the plan is made, and stops and starts services.
- ``elections/`` checks whether a request took effect when an election has cut off its answer.
- ``history/`` locks a project, records its deployments, and rolls back.
- ``project_data/`` backs up and restores a project's data.
- ``move_in/`` takes a project over from Docker Compose, and ``move_out/`` prepares the way back.
- ``one_off/`` runs the job of ``compose run``.

Imports between the directories point one way. ``pyproject.toml`` lists the layers.
"""
