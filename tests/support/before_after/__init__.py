"""Compares what a project and its clients observe under Docker Compose, in the swarm, and after moving out."""
