"""Computes what ``pyswarm status`` shows: what is broken in the swarm, since when, why, and what helps."""
