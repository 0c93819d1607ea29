"""``pyswarm backup``."""
