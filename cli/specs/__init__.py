"""Declares and parses the options of ``service create`` and ``service update``, and some of the swarm's, and puts
them into specs.
"""
