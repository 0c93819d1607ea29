"""The commands of ``pyswarm compose``, which run Compose projects on the swarm."""
