"""Locks a project, records its deployments, and rolls it back to an earlier deployment."""
