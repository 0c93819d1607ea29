"""The client of the daemon's API, and the choice of that daemon."""
