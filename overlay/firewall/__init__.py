"""Lets pyswarm's traffic pass the host's own firewall and the Docker Engine's rules, and finds out what the
firewall still drops.
"""
