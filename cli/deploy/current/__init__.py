"""Reads what is deployed now: the services and tasks of a project, and how the services relate to each other."""
