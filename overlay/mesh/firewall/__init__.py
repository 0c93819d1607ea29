"""Finds out what the host's own firewall drops, and adds rules to it for the traffic between the host and its
containers.
"""
