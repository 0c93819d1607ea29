"""``pyswarm support``, which collects the swarm's state and the hosts' logs into an archive for a bug report."""
