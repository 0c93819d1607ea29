"""Replicates btrfs volumes to other hosts with ``btrfs send``, and turns such a copy into the volume that tasks
mount. This serves both standby copies for failover and moves of volumes between hosts.
"""
