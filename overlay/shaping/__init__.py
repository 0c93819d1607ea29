"""Applies the bandwidth limits of tasks."""
