"""Finds what Docker Compose has left on the hosts, and moves a project in from it."""
