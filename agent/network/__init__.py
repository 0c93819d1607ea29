"""Connects this host to the cluster's overlay networks and configures its HTTPS proxy, both by calling the package
``overlay``.
"""
