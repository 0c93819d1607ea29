"""Synchronous standbys of volumes, and their automatic failover. See docs/design/failover.md."""
