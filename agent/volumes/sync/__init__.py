"""Writes a user's edits of a Compose project's directory into the volume or the host path that holds its files."""
