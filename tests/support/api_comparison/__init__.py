"""Compares pyswarm's API with that of Docker Engine's own swarm mode."""
