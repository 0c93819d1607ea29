"""Backs up and restores all data of a project, for ``compose backup``, ``restore``, ``up`` and ``rollback``."""
