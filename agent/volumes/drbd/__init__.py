"""A host's side of synchronous standbys: copies of volumes on a second host, to which DRBD sends every write. See
docs/design/failover.md.
"""
