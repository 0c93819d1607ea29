"""``pyswarm service``."""
