"""Converts between Docker's JSON and the swarm's objects."""
