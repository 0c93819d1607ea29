"""``pyswarm stack``. The code that reads stack files is in ``cli/composefile/``."""
