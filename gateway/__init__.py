"""The gateway serves Docker's HTTP API: it answers requests for swarm objects through the local manager, and
passes the other requests to the local Docker Engine.
"""
