"""Connections to daemons on other hosts, over TCP or SSH. A command that uses the local socket does not need
them.
"""
