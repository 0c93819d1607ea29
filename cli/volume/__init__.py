"""``pyswarm volume``."""
