"""``pyswarm dashboard``: a web page on loopback, which reaches the swarm through this client's connection."""
