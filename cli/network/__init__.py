"""``pyswarm network``."""
