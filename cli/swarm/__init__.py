"""``pyswarm swarm``."""
