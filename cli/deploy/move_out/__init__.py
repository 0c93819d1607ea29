"""Prepares the hosts during ``compose down``, so that Docker Compose can take a project back."""
