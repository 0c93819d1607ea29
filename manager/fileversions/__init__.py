"""Versions of secrets and configs: what users see of them, and how services get new ones.

``common.docker.secret_versions`` says how they are named. Here, ``following`` is about specs alone, ``present``
about the store, ``keeping`` and ``leaving`` about old versions, ``deployed`` about the files of stacks. The
leader's loop that gives services new versions is ``manager.orchestrator.follower``.
"""
