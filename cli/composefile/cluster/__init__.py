"""Translates a Compose project, which is written for one host, into a stack: the services, networks, secrets and
configs to deploy in a swarm.
"""
