"""Inspects, prepares and cleans up this host, also while no overlay runs."""
