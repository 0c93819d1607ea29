"""Keeps asynchronous standbys up to date: copies of volumes on other nodes that get btrfs snapshots at intervals.
It also deals with the copies that nodes have left over, as after a failover.
"""
