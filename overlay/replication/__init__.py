"""Maintains the encrypted network path between hosts on which DRBD replicates synchronous volumes. See
docs/design/wireguard.md.
"""
