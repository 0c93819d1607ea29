"""Hosts over SSH: ``swarm create``, ``node add`` and ``swarm upgrade``."""
