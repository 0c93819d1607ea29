"""``pyswarm operation``, and the progress of the commands that begin one."""
