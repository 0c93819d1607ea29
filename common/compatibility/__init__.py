"""Lets releases share a swarm: the format that each feature and object needs, and that each node reads."""
