"""Stops the containers of Docker Compose and replaces their bridge networks when the swarm takes a project over,
and restores both if that fails.
"""
