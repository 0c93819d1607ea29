"""The commands of ``pyswarm swarm`` that initialize, join, configure, back up and restore a swarm."""
