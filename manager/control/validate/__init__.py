"""Checks specs before they are stored."""
