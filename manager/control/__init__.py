"""The gRPC service Control on every manager: checks and carries out what users ask of the cluster.

The handlers and their logic are grouped in modules, mostly by the kind of object, and ``servicer`` puts them
together. A handler that runs on the leader only may raise NotLeader.
"""
