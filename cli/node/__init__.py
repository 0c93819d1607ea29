"""``pyswarm node``."""
