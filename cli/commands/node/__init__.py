"""The commands of ``pyswarm node`` that list, change, remove and fail over the swarm's nodes."""
