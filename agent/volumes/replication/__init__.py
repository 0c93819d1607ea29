"""Replicates btrfs volumes to other hosts, and promotes such a copy to be the volume. Standbys and moves use
it.
"""
