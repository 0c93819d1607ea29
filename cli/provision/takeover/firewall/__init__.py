"""Finds the firewall rules that a takeover would change, and words their remedies."""
