"""Decides which of the two hosts of a volume that DRBD replicates is its primary, for the leader's loop and for
users' operations.
"""
