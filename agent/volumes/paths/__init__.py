"""Inspects, fills and renames the host directories and files that the swarm keeps like volumes. A user's own files
in them are never deleted.
"""
