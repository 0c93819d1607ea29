"""Inspects, fills and renames the host directories and files that the swarm backs up, restores and moves like
volumes. A user's data in them is never deleted.
"""
