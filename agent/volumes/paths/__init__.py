"""The paths of this host that the swarm keeps like volumes. Their files are never deleted."""
