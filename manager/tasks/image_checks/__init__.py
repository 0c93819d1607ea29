"""Finds out which services have a tag that has moved to a newer image in its registry."""
