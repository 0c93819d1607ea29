"""Finds a project of Docker Compose on the hosts, and compares its containers with the Compose files. Changes
nothing.
"""
