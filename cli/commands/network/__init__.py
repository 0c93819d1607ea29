"""The commands of ``pyswarm network``, which manage, check and capture networks."""
