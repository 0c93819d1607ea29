"""Synchronous standbys of volumes (replicas on another node that get every write through DRBD), and their
automatic failover. See docs/design/failover.md.
"""
