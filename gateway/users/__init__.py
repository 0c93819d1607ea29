"""Serves the swarm's users with the managers' help: admits them over TCP, limits their access to containers, and
audits refused requests.
"""
