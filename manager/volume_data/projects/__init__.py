"""Backs up and restores all data of a Compose project."""
