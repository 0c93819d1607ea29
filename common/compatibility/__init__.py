"""Lets hosts with different releases of pyswarm share a swarm. Stored and sent data has a version number, called
its format. This package says which format each object needs, and up to which format each node can read.
"""
