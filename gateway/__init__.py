"""The gateway serves Docker's HTTP API. It answers requests for swarm objects through the local manager, and
requests such as ``swarm join`` through the local daemon. It passes most requests for containers and images to a
Docker Engine, usually the local engine.
"""
