"""Keeps standby copies of volumes on other nodes, and fails over to them."""
