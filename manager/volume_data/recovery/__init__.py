"""Recovers from the loss of a host or of the whole swarm.

It plans and carries out where the volumes of a lost host continue, and keeps the swarm's own backup and its images
in S3 stores.
"""
