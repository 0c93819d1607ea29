"""The calls of the managers' gRPC service Control about volumes, about host paths that the swarm manages like
volumes, and about their backups.
"""
