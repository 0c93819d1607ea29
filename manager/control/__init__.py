"""The gRPC service Control on every manager: checks and carries out what users ask of the cluster.

Each kind of object has a module with its handlers and their logic, and ``servicer`` puts them together. A handler
that runs on the leader only may raise NotLeader.
"""
